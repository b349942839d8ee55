package engine

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
)

// syncRounds runs rounds in which this node asks all others. After a round, the others have applied
// what this node had applied when the round began, so they know its subscriptions. And this node
// has applied all messages that they had retained before they knew these.
//
// The second part is needed because a message with RETAIN reaches another node in two ways: in the
// replicated log, and with the messages for the subscribers there. If it is routed before its node
// knows a new subscription, or arrives here before that is made, it comes in the log only. So the
// retained messages for a SUBSCRIBE are looked up after a round.
//
// While one round is in progress, all new callers wait for the next one.
type syncRounds struct {
	n    *clusterNode
	wake chan struct{} // capacity 1
	// begun and over are the numbers of the last rounds that have begun and ended. needed is the
	// first one after which this node has applied all messages with RETAIN that it has routed.
	begun, over, needed atomic.Uint64

	mu   sync.Mutex
	next chan struct{} // closed when the next round is over
}

func (q *syncRounds) init(n *clusterNode) { q.n, q.wake = n, make(chan struct{}, 1) }

// await returns after a round that begins after the call.
func (q *syncRounds) await(ctx context.Context) error {
	q.mu.Lock()
	if q.next == nil {
		q.next = make(chan struct{})
		select {
		case q.wake <- struct{}{}:
		default:
		}
	}
	over := q.next
	q.mu.Unlock()
	select {
	case <-over:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-q.n.life.Done():
		return ErrClosed
	}
}

// needRound is called before this node looks for the subscribers of a message with RETAIN.
func (q *syncRounds) needRound() { storeMax(&q.needed, q.begun.Load()+1) }

// awaitRetained returns when this node has applied all messages with RETAIN that it had routed
// before the call.
func (q *syncRounds) awaitRetained(ctx context.Context) error {
	if q.over.Load() >= q.needed.Load() {
		return nil
	}
	return q.await(ctx)
}

func (q *syncRounds) run() {
	for {
		select {
		case <-q.wake:
		case <-q.n.life.Done():
			return
		}
		q.mu.Lock()
		over := q.next
		q.next = nil
		q.mu.Unlock()
		number := q.begun.Add(1)
		if q.n.sync(q.n.life) != nil {
			return // without closing over, which would mean success
		}
		q.over.Store(number)
		close(over)
	}
}

// sync is one round. It waits for a node until that answers or is lost.
func (n *clusterNode) sync(ctx context.Context) error {
	applied := n.state.Applied()
	var wg sync.WaitGroup
	for _, node := range n.members() {
		wg.Go(func() { n.askSync(ctx, node, applied) })
	}
	err := n.retaining.pass(ctx)
	wg.Wait()
	return errors.Join(err, ctx.Err())
}

// detourAfter is how long a node may take to answer callSync before it is also asked through the
// other nodes.
const detourAfter = 200 * time.Millisecond

// askSync returns when a node has applied a number of commands, and this node has applied what that
// one had retained before; or when the node is lost. The link to it may be interrupted although it
// is a member of the cluster, so its answer may come through another node.
func (n *clusterNode) askSync(ctx context.Context, node string, applied uint64) {
	ctx, cancel := contextWhile(ctx, func() bool { return n.isMember(node) })
	defer cancel()
	request := codec.AppendUint(codec.AppendString(request(callSync), node), applied)
	ask := func(via string) {
		for ctx.Err() == nil {
			if n.askSyncOnce(ctx, via, request) == nil {
				cancel()
				return
			}
			select {
			case <-time.After(homePause):
			case <-ctx.Done():
			}
		}
	}
	var detours sync.WaitGroup
	detours.Add(1)
	late := time.AfterFunc(detourAfter, func() {
		defer detours.Done()
		for _, via := range n.members() {
			if via != node {
				detours.Go(func() { ask(via) })
			}
		}
	})
	ask(node)
	if late.Stop() {
		detours.Done()
	}
	detours.Wait()
}

func (n *clusterNode) askSyncOnce(ctx context.Context, via string, request []byte) error {
	answer, err := n.c.Call(ctx, via, request)
	if err != nil {
		return err
	}
	r, err := record.Open(answer)
	if err != nil {
		return err
	}
	retained := r.Uint()
	if r.Err() != nil {
		return r.Err()
	}
	return n.applied.await(ctx, retained)
}

// serveSync answers callSync, when this node has applied as many commands as the caller, and
// everything that it had retained before. The answer says how many commands include that. If
// another node is meant, this one passes the question on.
func (n *clusterNode) serveSync(ctx context.Context, r *codec.Reader) ([]byte, error) {
	node, applied := r.String(), r.Uint()
	if r.Err() != nil {
		return nil, r.Err()
	}
	if node != n.self.Name {
		return n.c.Call(ctx, node,
			codec.AppendUint(codec.AppendString(request(callSync), node), applied))
	}
	if err := n.applied.await(ctx, applied); err != nil {
		return nil, err
	}
	if err := n.retaining.pass(ctx); err != nil {
		return nil, err
	}
	return codec.AppendUint(record.New(), n.lastRetained.Load()), nil
}

// isRetained is called when this node has applied a message that it has retained, or if it never
// will.
func (n *clusterNode) isRetained(entered uint32) {
	storeMax(&n.lastRetained, n.state.Applied())
	n.retaining.leave(entered)
}

// storeMax sets v to value, unless it is greater already.
func storeMax(v *atomic.Uint64, value uint64) {
	for now := v.Load(); now < value; now = v.Load() {
		if v.CompareAndSwap(now, value) {
			return
		}
	}
}
