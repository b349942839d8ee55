package cluster_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
)

func TestMistakesOfAReplica(t *testing.T) {
	c := cluster.New(cluster.Config{Disposable: true, Dir: "data", ExpectNodes: 3})
	_, err := shoal.New(shoal.WithAnonymous(), shoal.WithCluster(c))
	require.ErrorContains(t, err, "cluster.Config.Dir: is set")
	require.ErrorContains(t, err, "cluster.Config.ExpectNodes: is set")
	require.ErrorContains(t, err, "add WithStorage")
}

// A container that restarts has the same host name, but not the log of its last run.
func TestEachStartOfAReplicaHasANewName(t *testing.T) {
	for _, name := range []string{"", "pod", strings.Repeat("x", 100)} {
		cfg := cluster.Config{Disposable: true, Name: name}
		first, err := cluster.New(cfg).Self()
		require.NoError(t, err)
		second, err := cluster.New(cfg).Self()
		require.NoError(t, err)
		require.NotEqual(t, first.Name, second.Name)
	}
}
