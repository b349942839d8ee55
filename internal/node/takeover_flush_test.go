package node

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
)

// Guarantee 4: before a session moves, this node waits for the batches that x has sent, up to the
// one that x names. If a batch has gone back to x, or one of the nodes failed, this node asks x
// again.
func TestSessionWaitsForWhatIsOnItsWay(t *testing.T) {
	joins := func(name string) func(n *testNode) {
		return func(n *testNode) {
			n.State().ChangeForTest(func(f fsm.Facts) { f.Members[name] = fsm.Member{Since: 9} })
			n.failovers.advance(9)
		}
	}
	for name, c := range map[string]struct {
		named  []forward.BatchID // by x, one after another
		before []forward.BatchID // what arrives before the first answer, and after it
		after  []forward.BatchID
		then   func(n *testNode)
		last   []forward.BatchID // the last one ends the wait
	}{
		"they arrive": {named: []forward.BatchID{{Index: 8, Number: 2}}, after: []forward.BatchID{{Index: 8, Number: 1}}, last: []forward.BatchID{{Index: 8, Number: 2}}},
		"a later one arrives": {
			named: []forward.BatchID{{Index: 8, Number: 2}}, before: []forward.BatchID{{Index: 8, Number: 1}}, last: []forward.BatchID{{Index: 8, Number: 2}, {Index: 8, Number: 3}},
		},
		"one has gone back": {
			named: []forward.BatchID{{Index: 8, Number: 1}, {Index: 8, Number: 3}}, after: []forward.BatchID{{Index: 8, Number: 2}}, last: []forward.BatchID{{Index: 8, Number: 3}},
		},
		"x restarts": {
			named: []forward.BatchID{{Index: 8, Number: 5}, {Index: 9, Number: 2}}, before: []forward.BatchID{{Index: 8, Number: 4}}, then: joins("x"),
			last: []forward.BatchID{{Index: 9, Number: 1}, {Index: 9, Number: 2}},
		},
		"x has restarted, which is not known here": {
			named: []forward.BatchID{{Index: 9, Number: 1}}, before: []forward.BatchID{{Index: 8, Number: 4}}, then: joins("x"),
			last: []forward.BatchID{{Index: 9, Number: 1}},
		},
		"this node was removed": {
			named: []forward.BatchID{{Index: 8, Number: 5}, {Index: 9, Number: 6}}, before: []forward.BatchID{{Index: 8, Number: 4}}, then: joins("self"),
			last: []forward.BatchID{{Index: 9, Number: 6}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := newTestNode(t, "x")
				n.failovers.advance(8)
				named := c.named
				n.useCluster(callRecorder{n.Replicator(), func(string) ([]byte, error) {
					last := named[0]
					named = named[1:]
					b := codec.AppendUint(record.New(), last.Index)
					return codec.AppendUint(b, last.Number), nil
				}, new([]string)})
				arrive := func(list []forward.BatchID) {
					for _, id := range list {
						b := forward.NewBatchBuffer()
						forward.StampBatch(b, id)
						n.machine().Receive("x", b, func(err error) {
							require.NoError(t, err)
						})
					}
				}
				arrive(c.before)
				flushed := false
				go func() { flushed = n.Forwarder.FlushPeers(t.Context()) == nil }()
				synctest.Wait()
				arrive(c.after)
				if c.then != nil {
					c.then(n)
				}
				synctest.Sleep(time.Second)
				require.False(t, flushed)
				arrive(c.last)
				synctest.Sleep(time.Second)
				require.True(t, flushed)
				require.Empty(t, named)
				n.cancel()
			})
		})
	}
}

// A node that leaves the cluster no longer waits, since nothing may arrive there any more.
func TestNodeThatLeavesFlushesNoPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTestNode(t, "x")
		n.useCluster(callRecorder{asked: new([]string), answer: func(string) ([]byte, error) {
			return codec.AppendUint(codec.AppendUint(record.New(), 0), 1), nil
		}})
		time.AfterFunc(time.Second, func() { close(n.Member.Internals().End) })
		require.ErrorIs(t, n.Forwarder.FlushPeers(t.Context()), errs.ErrClosed)
		n.cancel()
	})
}

// Guarantee 8: x has restarted, and has nothing to send. What its last run had sent may never
// arrive, so this node must know of the restart before it transfers a session.
func TestSessionWaitsUntilARestartIsKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, x := newTestNode(t, "x"), newTestNode(t)
		defer n.cancel()
		defer x.cancel()
		n.failovers.advance(8)
		x.failovers.advance(8)
		x.setUp(false)
		n.useCluster(callHandler{n.Replicator(), x.machine().Serve})
		flushed := make(chan error, 1)
		go func() { flushed <- n.Forwarder.FlushPeers(t.Context()) }()
		for _, next := range []func(){
			func() { x.Member.Internals().JoinedAt.Store(9); x.setUp(true) },
			func() { x.failovers.advance(9) },
			func() { n.failovers.advance(9) },
		} {
			time.Sleep(time.Second)
			require.Empty(t, flushed)
			next()
		}
		require.NoError(t, <-flushed)
	})
}
