package engine

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
)

// Guarantee 4: before a session moves, this node waits for the batches that x has sent, up to the
// one that x names. If a batch has gone back to x, or one of the nodes was lost, this node asks x
// again.
func TestSessionWaitsForWhatIsOnItsWay(t *testing.T) {
	joins := func(name string) func(n *sending) {
		return func(n *sending) {
			n.state.ChangeForTest(func(f fsm.Facts) { f.Members[name] = fsm.Member{Since: 9} })
			n.failovers.advance(9)
		}
	}
	for name, c := range map[string]struct {
		named  []batchID // by x, one after another
		before []batchID // what arrives before the first answer, and after it
		after  []batchID
		then   func(n *sending)
		last   []batchID // the last one ends the wait
	}{
		"they arrive": {named: []batchID{{8, 2}}, after: []batchID{{8, 1}}, last: []batchID{{8, 2}}},
		"a later one arrives": {
			named: []batchID{{8, 2}}, before: []batchID{{8, 1}}, last: []batchID{{8, 2}, {8, 3}},
		},
		"one has gone back": {
			named: []batchID{{8, 1}, {8, 3}}, after: []batchID{{8, 2}}, last: []batchID{{8, 3}},
		},
		"x restarts": {
			named: []batchID{{8, 5}, {9, 2}}, before: []batchID{{8, 4}}, then: joins("x"),
			last: []batchID{{9, 1}, {9, 2}},
		},
		"x has restarted, which is not known here": {
			named: []batchID{{9, 1}}, before: []batchID{{8, 4}}, then: joins("x"),
			last: []batchID{{9, 1}},
		},
		"this node was removed": {
			named: []batchID{{8, 5}, {9, 6}}, before: []batchID{{8, 4}}, then: joins("self"),
			last: []batchID{{9, 6}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newSending(t, "x")
				n.failovers.advance(8)
				named := c.named
				n.replicator = calling{n.replicator, func(string) ([]byte, error) {
					last := named[0]
					named = named[1:]
					b := codec.AppendUint(record.New(), last.index)
					return codec.AppendUint(b, last.number), nil
				}, new([]string)}
				arrive := func(list []batchID) {
					for _, id := range list {
						b := newBatchBuffer()
						stampBatch(b, id)
						(*stateMachine)(n.clusterNode).Receive("x", b, func(err error) {
							require.NoError(t, err)
						})
					}
				}
				arrive(c.before)
				gathered := false
				go func() { gathered = n.forwarder.flushPeers(t.Context()) == nil }()
				synctest.Wait()
				arrive(c.after)
				if c.then != nil {
					c.then(n)
				}
				time.Sleep(time.Second)
				synctest.Wait()
				require.False(t, gathered)
				arrive(c.last)
				time.Sleep(time.Second)
				synctest.Wait()
				require.True(t, gathered)
				require.Empty(t, named)
				n.cancel()
			})
		})
	}
}

// A node that leaves the cluster no longer waits, since nothing may arrive there any more.
func TestNodeThatLeavesGathersNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		n.replicator = calling{asked: new([]string), answer: func(string) ([]byte, error) {
			return codec.AppendUint(codec.AppendUint(record.New(), 0), 1), nil
		}}
		time.AfterFunc(time.Second, func() { close(n.end) })
		require.ErrorIs(t, n.forwarder.flushPeers(t.Context()), ErrClosed)
		n.cancel()
	})
}

// Guarantee 8: x has restarted, and has nothing to send. What its last run had sent may never
// arrive, so this node must know of the restart before it hands a session over.
func TestSessionWaitsUntilARestartIsKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, x := newSending(t, "x"), newSending(t)
		defer n.cancel()
		defer x.cancel()
		n.failovers.advance(8)
		x.failovers.advance(8)
		x.up.Store(false)
		n.replicator = answering{n.replicator, (*stateMachine)(x.clusterNode).Serve}
		gathered := make(chan error, 1)
		go func() { gathered <- n.forwarder.flushPeers(t.Context()) }()
		for _, next := range []func(){
			func() { x.joinedAt.Store(9); x.up.Store(true) },
			func() { x.failovers.advance(9) },
			func() { n.failovers.advance(9) },
		} {
			time.Sleep(time.Second)
			require.Empty(t, gathered)
			next()
		}
		require.NoError(t, <-gathered)
	})
}
