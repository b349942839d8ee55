package node

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// slowLog is a Cluster whose log takes a while to accept a command.
type slowLog struct {
	idle
	t       *testing.T
	open    *atomic.Int64 // commands without a result
	decided *atomic.Int64
}

func (l slowLog) ProposeAsync(_ []byte, done func(any, error)) {
	l.open.Add(1)
	time.AfterFunc(15*time.Millisecond, func() {
		l.open.Add(-1)
		l.decided.Add(1)
		if done != nil {
			done(nil, nil)
		}
	})
}

func (l slowLog) Close() error {
	require.Zero(l.t, l.open.Load(), "the others do not know yet what this node has")
	require.NotZero(l.t, l.decided.Load())
	return nil
}

// Guarantees 7 and 10: a node that stops gets a message for a session at the last moment. The node
// leaves the cluster only when the others know of that. Otherwise the sender of a message for a
// shared group could give it to another member as well.
func TestOthersKnowWhatANodeHasBeforeItLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		*n.Member.Internals().Replicator = slowLog{n.Replicator().(idle), t, new(atomic.Int64), new(atomic.Int64)}
		n.Member.Internals().Announced.Store(true)
		m := n.member("m", "$share/g/t")
		*m.Internals().Expiry = 60
		m.Internals().SetDurable(true)
		n.Spawn(func() { n.logStore.Run(n.Context()) })
		n.PendingWills().Add()
		stopped := make(chan error)
		go func() { stopped <- n.Stop(t.Context()) }()
		synctest.Wait()
		sc := n.b.NewBatch()
		sc.Routed().Internals().Begin(&packets.Publish{TopicName: "t", QoS: 1}, "publisher", nil, sc)
		require.True(t, n.b.DeliverShared(sc, n.b.Groups().Get("$share/g/t")))
		sc.Release()
		n.PendingWills().Done()
		require.NoError(t, <-stopped)
	})
}
