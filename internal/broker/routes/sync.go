package routes

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/record"
)

// Rounds runs rounds in which this node asks all others. After a round, the others have applied
// what this node had applied when the round started, so they know its subscriptions. And this node
// has applied all messages that they had retained before they knew these.
//
// The second part is needed because a message with RETAIN reaches another node in two ways: in the
// replicated log, and with the messages for the subscribers there. If it is routed before its node
// knows a new subscription, or arrives here before that is made, it comes in the log only. So the
// retained messages for a SUBSCRIBE are looked up after a round.
//
// While one round is in progress, all new callers wait for the next one.
type Rounds struct {
	member *membership.Member
	wake   chan struct{} // capacity 1
	// begun and over are the numbers of the last rounds that have started and ended. needed is the
	// first one after which this node has applied all messages with RETAIN that it has routed.
	begun, over, needed atomic.Uint64

	// retaining counts retained messages that are not in the replicated log yet.
	retaining syncx.InFlight
	// lastRetained is a number of commands, with which a node has applied all messages that this
	// node has retained, except for those in retaining.
	lastRetained atomic.Uint64

	mu   sync.Mutex
	next chan struct{} // closed when the next round is over
}

// Await returns after a round that starts after the call.
func (rs *Rounds) Await(ctx context.Context) error {
	rs.mu.Lock()
	if rs.next == nil {
		rs.next = make(chan struct{})
		syncx.Notify(rs.wake)
	}
	over := rs.next
	rs.mu.Unlock()
	select {
	case <-over:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-rs.member.Context().Done():
		return errs.ErrClosed
	}
}

// NeedRound is called before this node looks for the subscribers of a message with RETAIN.
func (rs *Rounds) NeedRound() { syncx.StoreMax(&rs.needed, rs.begun.Load()+1) }

// AwaitRetained returns when this node has applied all messages with RETAIN that it had routed
// before the call.
func (rs *Rounds) AwaitRetained(ctx context.Context) error {
	if rs.over.Load() >= rs.needed.Load() {
		return nil
	}
	return rs.Await(ctx)
}

// Run runs the rounds until the node stops.
func (rs *Rounds) Run() {
	for syncx.Await(rs.member.Context(), rs.wake) == nil {
		rs.mu.Lock()
		over := rs.next
		rs.next = nil
		rs.mu.Unlock()
		number := rs.begun.Add(1)
		if rs.sync(rs.member.Context()) != nil {
			return // without closing over, which would mean success
		}
		rs.over.Store(number)
		close(over)
	}
}

// sync is one round. It waits for a node until that answers or is evicted.
func (rs *Rounds) sync(ctx context.Context) error {
	first := rs.member.FirstIndex()
	applied := rs.member.State().Applied()
	var wg sync.WaitGroup
	for _, node := range rs.member.OtherMembers() {
		wg.Go(func() { rs.askSync(ctx, node, first, applied) })
	}
	err := rs.retaining.Wait(ctx)
	wg.Wait()
	return errors.Join(err, ctx.Err())
}

// detourAfter is how long a node may take to answer CallSync before it is also asked through the
// other nodes.
const detourAfter = 200 * time.Millisecond

// askSync returns when a node has applied a number of commands, and this node has applied what that
// one had retained before; or when the node is evicted. The link to it may be interrupted although
// it is a member of the cluster, so its answer may come through another node.
func (rs *Rounds) askSync(ctx context.Context, node string, first, applied uint64) {
	ctx, cancel := syncx.ContextWhile(ctx, func() bool {
		// The number means nothing in the log of another cluster.
		return rs.member.IsMember(node) && rs.member.FirstIndex() == first
	})
	defer cancel()
	request := codec.AppendUint(codec.AppendString(membership.NewRequest(membership.CallSync),
		node), applied)
	ask := func(via string) {
		for ctx.Err() == nil {
			if rs.askSyncOnce(ctx, via, request) == nil {
				cancel()
				return
			}
			syncx.Sleep(ctx, membership.CallRetryInterval)
		}
	}
	var detours sync.WaitGroup
	detours.Add(1)
	late := time.AfterFunc(detourAfter, func() {
		defer detours.Done()
		for _, via := range rs.member.OtherMembers() {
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

func (rs *Rounds) askSyncOnce(ctx context.Context, via string, request []byte) error {
	answer, err := rs.member.Replicator().Call(ctx, via, request)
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
	return rs.member.AppliedCommands().Await(ctx, retained)
}

// ServeSync answers CallSync, when this node has applied as many commands as the caller, and
// everything that it had retained before. The answer says how many commands include that. If
// another node is meant, this one relays the request.
func (rs *Rounds) ServeSync(ctx context.Context, r *codec.Reader) ([]byte, error) {
	node := r.String()
	applied := r.Uint()
	if r.Err() != nil {
		return nil, r.Err()
	}
	if node != rs.member.Name() {
		return rs.member.Replicator().Call(ctx, node,
			codec.AppendUint(codec.AppendString(membership.NewRequest(membership.CallSync), node),
				applied))
	}
	if err := rs.member.AppliedCommands().Await(ctx, applied); err != nil {
		return nil, err
	}
	if err := rs.retaining.Wait(ctx); err != nil {
		return nil, err
	}
	return codec.AppendUint(record.New(), rs.lastRetained.Load()), nil
}

// EndRetain is called when this node has applied a message that it has retained, or if it never
// will.
func (rs *Rounds) EndRetain(entered uint32) {
	syncx.StoreMax(&rs.lastRetained, rs.member.State().Applied())
	rs.retaining.Leave(entered)
}

// Reset is called after the count of commands has started again.
func (rs *Rounds) Reset() { rs.lastRetained.Store(0) }

// NewRounds returns the rounds of a node.
func NewRounds(n *membership.Member) *Rounds {
	q := &Rounds{member: n, wake: make(chan struct{}, 1)}
	q.retaining.Init()
	return q
}

// NextRound returns the number of the first round that starts after the call.
func (rs *Rounds) NextRound() uint64 { return rs.begun.Load() + 1 }

// LastRound returns the number of the last round that has ended.
func (rs *Rounds) LastRound() uint64 { return rs.over.Load() }

// BeginRetain is called before this node proposes a retained message. The result is for EndRetain.
func (rs *Rounds) BeginRetain() uint32 { return rs.retaining.Enter() }

// AwaitProposed returns when the replicated log has the retained messages that this node has
// proposed so far.
func (rs *Rounds) AwaitProposed(ctx context.Context) error { return rs.retaining.Wait(ctx) }
