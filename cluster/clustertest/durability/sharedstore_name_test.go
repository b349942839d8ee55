//go:build integration

package durability_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest"
)

// withClusterName gives each node that starts the cluster name which name has then.
func withClusterName(name *string) clustertest.Option {
	return clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithClusterName(*name)}
	})
}

// A replica with another name, or with none, stays out while production runs, restarts, and writes
// an emptied store again.
func TestStagingStaysOutOfProduction(t *testing.T) {
	for _, other := range []string{"staging", ""} {
		synctest.Test(t, func(t *testing.T) {
			name := "production"
			s := clustertest.NewSharedStorage()
			c := clustertest.New(t, 1, append(disposables(s), withClusterName(&name))...)
			leaveSession(t, c)
			acknowledge(t, c, 0, "m")
			name = other
			staging := c.AddStopped()
			c.StartAgain(staging)
			requireRefused := func() {
				t.Helper()
				err := readyWithin(c, staging, 15*time.Second)
				require.ErrorContains(t, err, `the store belongs to the cluster "production"`)
				require.ErrorContains(t, err, "WithPrefix")
			}
			requireRefused()
			s.Hold("c01")
			s.Empty()
			requireRefused()
			s.Resume()
			requireRefused()
			c.Stop(0)
			requireRefused()

			name = "production"
			c.Restart(0)
			requireAcknowledged(t, c, 0, "m")
		})
	}
}

// A cluster gets its name by a rolling restart. Until that is complete, a node can go back.
func TestClusterGetsItsNameWhileItRuns(t *testing.T) {
	for _, disposable := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			name := ""
			c := clustertest.New(t, 3, clustertest.WithSharedStorage(clustertest.NewSharedStorage()),
				withClusterName(&name),
				clustertest.WithConfig(func(_ int, c *cluster.Config) { c.Disposable = disposable }))
			restart := func(node int, with string) {
				name = with
				c.Stop(node)
				c.Restart(node)
				time.Sleep(3 * time.Second)
			}
			restart(1, "prodution")
			time.Sleep(3 * time.Second)
			requireWarning(t, c, "does not record the name")
			restart(1, "")
			for node := range 3 {
				restart(node, "production")
			}
			c.Stop(2)
			name = ""
			c.StartAgain(2)
			require.ErrorContains(t, readyWithin(c, 2, 5*time.Second), "this node has no cluster name")
			restart(2, "production")
			requireOneCluster(t, c)
		})
	}
}

// Without a name, only the secret shows that a cluster starts with the data of another one.
func TestFounderWithAnotherSecretWarns(t *testing.T) {
	const (
		first  = "7c1f0b9e44a2d8356be09f17c3a5d2e86041fb97aa3c5d10e2748b6f9c03d5e1"
		second = "e5d30c9f6b8472e01d5c3aa79bf14068e2d5a3c71f90eb6538d2a44e9b0f1c71"
		other  = "41fb97aa3c5d10e2748b6f9c03d5e17c1f0b9e44a2d8356be09f17c3a5d2e860"
	)
	synctest.Test(t, func(t *testing.T) {
		log := new(lines)
		secrets := []string{first}
		c := clustertest.New(t, 1, clustertest.WithSharedStorage(clustertest.NewSharedStorage()),
			clustertest.WithLogger(slog.New(slog.NewTextHandler(log, nil))),
			clustertest.WithConfig(func(_ int, c *cluster.Config) {
				c.Disposable = true
				c.Secrets = secrets
			}))
		for _, secrets = range [][]string{{first, second}, {second, first}, {second}} {
			require.NoError(t, c.Node(0).Cluster().SetSecrets(secrets))
			time.Sleep(2 * time.Second)
		}
		c.Stop(0)
		c.Restart(0)
		require.NotContains(t, log.String(), "had another secret")
		c.Stop(0)
		secrets = []string{other}
		c.Restart(0)
		require.Contains(t, log.String(), "had another secret")
	})
}

func TestMistakesInTheClusterName(t *testing.T) {
	_, err := shoal.New(shoal.WithAnonymous(), shoal.WithClusterName("production\n"))
	require.ErrorContains(t, err, "without spaces")
	_, err = shoal.New(shoal.WithAnonymous(), shoal.WithClusterName("production"))
	require.ErrorContains(t, err, "only on a node with a shared store")
}

// The name in the store keeps a working cluster only from a store that was never its own.
func TestWorkingClusterMeetsAnotherName(t *testing.T) {
	t.Run("staging has begun in the emptied store", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			name := "production"
			s := clustertest.NewSharedStorage()
			c := clustertest.New(t, 1, append(disposables(s), withClusterName(&name))...)
			leaveSession(t, c)
			acknowledge(t, c, 0, "m")
			time.Sleep(time.Second)
			s.Hold("c01")
			s.Empty()
			name = "staging"
			staging := c.Add()
			s.Resume()
			time.Sleep(5 * time.Second)
			require.ErrorContains(t, readyWithin(c, staging, time.Second), `the cluster "production"`)
			requireWarning(t, c, "another cluster has used it")
			name = "production"
			replaceByNewCluster(c)
			requireAcknowledged(t, c, 0, "m")
		})
	})
	t.Run("the store is replaced by that of another cluster", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			name := "production"
			s := clustertest.NewSharedStorage()
			c := clustertest.New(t, 1, append(disposables(s), withClusterName(&name))...)
			c.Stop(0)
			ofProduction := s.Backup()
			s.Empty()
			name = "staging"
			c.Restart(0)
			time.Sleep(2 * time.Second)
			ofProduction()
			time.Sleep(15 * time.Second)
			require.ErrorContains(t, readyWithin(c, 0, time.Second), "keep the nodes of this cluster running")
		})
	})
	t.Run("the store goes back to an earlier name", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			name := "prodution"
			s := clustertest.NewSharedStorage()
			c := clustertest.New(t, 1, append(disposables(s), withClusterName(&name))...)
			c.Stop(0)
			restore := s.Backup()
			op := shoal.Op{Space: "cluster", Key: []byte("name")}
			require.NoError(t, s.Storage("operator").Commit(t.Context(), []shoal.Op{op}))
			name = "production"
			c.Restart(0)
			leaveSession(t, c)
			acknowledge(t, c, 0, "m")
			time.Sleep(time.Second)
			restore()
			time.Sleep(5 * time.Second)
			replaceByNewCluster(c)
			requireAcknowledged(t, c, 0, "m")
		})
	})
}

func requireWarning(t *testing.T, c *clustertest.Cluster, text string) {
	t.Helper()
	status, err := c.Node(0).Broker().ClusterStatus(t.Context())
	require.NoError(t, err)
	require.Contains(t, strings.Join(status.Warnings, "\n"), text)
}
