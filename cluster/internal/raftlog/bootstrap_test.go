package raftlog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/transport"
)

// With ExpectNodes, a node promises its support to one other node at a time. The promise lasts
// longer than the other node may use it. After a start the node waits for the same time, because it
// may have made a promise before.
func TestPromise(t *testing.T) {
	require.Greater(t, promiseLifetime, promiseUsable)
	synctest.Test(t, func(t *testing.T) {
		p := promiseState{startedAt: time.Now()}
		require.False(t, p.promise("c01"))
		time.Sleep(promiseLifetime)
		require.True(t, p.promise("c01"))
		require.True(t, p.promise("c01"))
		require.False(t, p.promise("c02"))
		time.Sleep(promiseLifetime - time.Millisecond)
		require.False(t, p.promise("c02"))
		time.Sleep(time.Millisecond)
		require.True(t, p.promise("c02"))
		require.False(t, p.promise("c01"))
	})
}

// A node promises its support for a new cluster, and disappears for a moment just before the
// cluster is created. It is a member nevertheless. Without its address the cluster could never be
// created.
func TestClusterIsCreatedWithANodeThatHasJustDisappeared(t *testing.T) {
	node := func(name string) shoal.Node {
		return shoal.Node{Name: name, Attributes: map[string]string{AttributeRaft: "at " + name}}
	}
	l := &Log{cfg: Config{Self: node("c01"), Voters: 3}, addresses: transport.NewAddressBook(1)}
	l.addresses.SetLive([]shoal.Node{node("c01"), node("c02")})
	l.addresses.SetLive([]shoal.Node{node("c01")})
	servers, err := l.founders([]string{"c01", "c02"}, "own")
	require.NoError(t, err)
	require.Equal(t, []raft.Server{{ID: "c01", Address: "own"}, {ID: "c02", Address: "at c02"}},
		servers)
	_, err = l.founders([]string{"c01", "c03"}, "own")
	require.Error(t, err)
}
