package node

import (
	"fmt"
	"io"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/node/replication"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/alone"
	"github.com/shoalmq/shoal/packets"
)

// However many sessions get a message, other commands stand behind a part of its entries only, and
// no connection has to stop for it.
func TestBroadcastGoesThroughTheLogInParts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sessions = 20_000
		n := newBareNode(t).n
		c := deferredCluster{commands: new([][]byte), done: new([]func(any, error))}
		n.useCluster(c)
		m := &core.Message{TopicName: "all", Payload: make([]byte, 2000)}
		for i := range sessions {
			id := fmt.Sprint("device-", i)
			n.State().Facts().Placements[id] = &fsm.Placement{Node: "self", Owner: "self"}
			s := n.newSession(id)
			makePersistent(s)
			n.logStore.Meta(s)
			s.Queue().Push(core.Entry{QoS: 1, Msg: m, Broadcast: true})
		}
		require.Less(t, n.logStore.Internals().Bytes.Load(), int64(replication.MaxUnreplicatedBytes))
		acknowledged := false
		wait := ack.NewPending(func(packets.ReasonCode) { acknowledged = true })
		n.logStore.Await(wait, ack.DurabilityQuorum)
		wait.Finish(packets.Success)

		var wg sync.WaitGroup
		wg.Go(func() { n.logStore.Internals().Propose() })
		for stored := 0; stored < sessions; {
			synctest.Wait()
			require.False(t, acknowledged)
			c.apply(n)
			now := len(n.State().Facts().Sessions)
			require.Greater(t, now, stored)
			require.Less(t, now-stored, sessions/2)
			stored = now
		}
		wg.Wait()
		require.True(t, acknowledged)
	})
}

// The log waits for Snapshot, and not for the function that it returns.
func TestSnapshotEncodesRetainedMessagesLater(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	const messages = 10_000
	n := newTestNode(t)
	for i := range messages {
		n.b.RetainedStore().Set(&core.Message{TopicName: fmt.Sprint(i), Payload: []byte("x")}, "")
	}
	var write func(io.Writer) error
	var err error
	allocations := alone.AllocsPerRun(t, 1, func() { write, err = n.machine().Snapshot() })
	require.NoError(t, err)
	require.Less(t, allocations, float64(messages/20))
	require.NoError(t, write(io.Discard))
}
