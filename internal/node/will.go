package node

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Each claim of a ClientID has the client's will. When the client's node fails, a successor
// publishes the will once, after its delay, unless the client connects to any node before
// (guarantee 5).

// willKey identifies the will of one connection.
type willKey struct {
	clientID string
	epoch    uint64
}

// willsTogether is the number of clients whose wills a successor starts to publish at a time. More
// would only wait in the replicated log, in front of the clients that return.
const willsTogether = 1024

// publishPendingWills starts the delay of the wills that this node must publish for failed nodes.
func (n *clusterNode) publishPendingWills() {
	inProgress := make(chan struct{}, willsTogether)
	for id := range n.State().ClientsWithPendingWills(n.Name()) {
		select {
		case inProgress <- struct{}{}:
		case <-n.Context().Done():
			return
		}
		n.Spawn(func() {
			defer func() { <-inProgress }()
			n.publishWillsOf(id)
		})
	}
}

// publishWillsOf is publishPendingWills for one client. It may be called again at any time.
func (n *clusterNode) publishWillsOf(id string) {
	for _, o := range n.State().PendingWills(n.Name(), id) {
		key := willKey{id, o.Epoch}
		w, err := n.b.RestoreWill(id, o.Epoch, o.Will, o.DisconnectedAt)
		if err != nil {
			n.Log().Error("cannot read the will of a client whose node was lost",
				"client_id", id, "error", err)
			n.WillDone(id, o.Epoch)
			continue
		}

		n.mu.Lock()
		if known := n.wills[key]; known != nil {
			n.mu.Unlock()
			if o.Due { // clientReturned is not called for a snapshot, or while this node is down
				known.Publish()
			}
			continue
		}
		n.wills[key] = w
		n.mu.Unlock()
		if !n.State().PublishesWill(n.Name(), id, o.Epoch) {
			// The client has reconnected before the will was in n.wills, where clientReturned would
			// have found it.
			n.forgetWill(key)
			continue
		}
		w.ConnectionEnded(o.Due)
		if !o.Due && o.DisconnectedAt == 0 && w.Delay() > 0 {
			n.Spawn(func() { n.placement.willRestored(w) })
		}
	}
}

// BeginWill tells the cluster that this node starts to publish a will, and returns the origin of
// the message. It returns nil if this node must not publish the will now. It clears m.Retain if the
// will is outdated; see will_late.go.
//
// If this node fails after that, its successor publishes the will as a duplicate. Recipients with
// QoS 1 or 2 know whether they have received the will, but those with QoS 0 do not, and get no
// duplicate. So they get a will once, unless this node fails just then.
func (n *clusterNode) BeginWill(w *engine.Will, m *engine.Message) *core.Origin {
	if n.b.CannotPublish(m, w.ClientID()) {
		n.RetryWill(w)
		return nil
	}
	ctx, cancel := context.WithTimeout(n.Context(), membership.LeaseWait)
	defer cancel()
	result, err := n.Replicator().Propose(ctx, fsm.BeginWillCommand(w.ClientID(), w.Epoch()))
	if m.Retain && n.isOutdated(w, m.TopicName) {
		m.Retain = false
	}
	o := &core.Origin{Will: w.Epoch(), At: n.Clock().Next()}
	switch start, _ := result.(fsm.WillStart); {
	case err == nil && start == fsm.WillFirst:
		return o
	case err == nil && start == fsm.WillRepeated:
		o.Again = math.MaxUint64
		return o
	case !n.WillMoved(w):
		n.RetryWill(w)
	}
	return nil
}

// DeferWill publishes a will when this node serves clients, unless another node does it by
// then.
func (n *clusterNode) DeferWill(w *engine.Will) { n.whenServing(w.PublishNow) }

// whenServing calls fn on another goroutine when this node serves clients, unless it stops before.
func (n *clusterNode) whenServing(fn func()) {
	n.Spawn(func() {
		if n.AwaitServing(n.Context()) == nil {
			fn()
		}
	})
}

// RetryWill publishes a will once more, after a pause, because not all recipients have
// accepted it. Nobody else does that: a client would send its own message again, but a will has
// no client that waits for an answer.
func (n *clusterNode) RetryWill(w *engine.Will) {
	if n.IsLeaving() {
		return // the successor publishes it
	}
	pause := w.NextPause()
	k := willKey{w.ClientID(), w.Epoch()}
	n.lateWills.watch(k, w.TopicName())
	ended := make(chan struct{})
	n.mu.Lock()
	n.willPauses[k] = ended
	n.mu.Unlock()
	n.Spawn(func() {
		select {
		case <-time.After(pause):
			n.endPause(k)
		case <-ended: // this pause has not passed, so the next one is not longer
			w.ResetPause()
		case <-n.Context().Done():
			return
		}
		if n.AwaitServing(n.Context()) == nil {
			w.PublishNow()
		}
	})
}

// endPause ends the pause of RetryWill, if a will has one.
func (n *clusterNode) endPause(k willKey) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if ended := n.willPauses[k]; ended != nil {
		close(ended)
		delete(n.willPauses, k)
	}
}

// forgetWill removes a restored will from this node.
func (n *clusterNode) forgetWill(k willKey) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.wills, k)
}

// WillMoved reports whether another node publishes a will. If so, it also removes the will
// from this node, which may restore it again later.
func (n *clusterNode) WillMoved(w *engine.Will) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.State().PublishesWill(n.Name(), w.ClientID(), w.Epoch()) {
		return false
	}
	k := willKey{w.ClientID(), w.Epoch()}
	n.lateWills.forget(k)
	if n.wills[k] == w {
		delete(n.wills, k)
	}
	return true
}

// WillDelayed records a will whose delay has started, so that clientReturned finds it. If the
// client has come back already, or another node publishes the will, it cancels the will.
func (n *clusterNode) WillDelayed(w *engine.Will) {
	n.mu.Lock()
	n.wills[willKey{w.ClientID(), w.Epoch()}] = w
	n.mu.Unlock()
	if n.WillMoved(w) {
		w.Cancel()
		return
	}
	n.cancelInGrace(w)
}

// cancelInGrace cancels a will in its grace period if its client has claimed the ClientID again.
// The replicated state does not know of that period, so it takes the will for due.
func (n *clusterNode) cancelInGrace(w *engine.Will) {
	if p := n.State().Placement(w.ClientID()); p != nil && p.Epoch > w.Epoch() {
		w.CancelInGrace()
	}
}

// clientReturned ends the delay of a will whose client has connected again. If due is set, the
// client has started a new session, and the will is published. It is called on Apply's goroutine.
func (n *clusterNode) clientReturned(id string, epoch uint64, due bool) {
	k := willKey{id, epoch}
	n.endPause(k) // later, the will could replace what the client retains from now on
	n.mu.Lock()
	w := n.wills[k]
	if !due {
		delete(n.wills, k)
	}
	n.mu.Unlock()
	switch {
	case w == nil && due && len(n.State().PendingWills(n.Name(), id)) > 0:
		// The CONNECT waits for this will, and publishPendingWills may have many others before it.
		n.whenServing(func() { n.publishWillsOf(id) })
	case w == nil:
	case due:
		n.Spawn(func() {
			n.cancelInGrace(w)
			w.ConnectionEnded(true) // [MQTT-3.1.2-8]
		})
	default:
		w.Cancel() // [MQTT-3.1.3-9]
	}
}

// willDoneRetry is the pause before a node tells the cluster again that a will is done.
const willDoneRetry = 100 * time.Millisecond

// WillDone tells the cluster that a will was published or was cancelled. The channel is closed when
// the cluster knows that, or when this node stops trying because it leaves.
//
// Until then, n.wills has a will in its place that is done. So this node does not publish the will
// if it gets it back from its earlier incarnation [MQTT-3.14.4-3].
func (n *clusterNode) WillDone(id string, epoch uint64) <-chan struct{} {
	k := willKey{id, epoch}
	n.lateWills.forget(k)
	n.mu.Lock()
	n.wills[k] = engine.DoneWill()
	n.mu.Unlock()
	n.PendingWills().Add()
	done := make(chan struct{})
	n.proposeWillDone(k, func() {
		n.forgetWill(k)
		n.PendingWills().Done()
		close(done)
	})
	return done
}

// proposeWillDone repeats its proposal until it is applied or this node leaves, and calls then.
func (n *clusterNode) proposeWillDone(k willKey, then func()) {
	n.Replicator().ProposeAsync(fsm.WillDoneCommand(k.clientID, k.epoch), func(_ any, err error) {
		if err == nil || errors.Is(err, errs.ErrResultUnknown) || n.IsLeaving() {
			then()
			return
		}
		n.Spawn(func() {
			select {
			case <-time.After(willDoneRetry):
				n.proposeWillDone(k, then)
			case <-n.Context().Done():
				then()
			}
		})
	})
}

// dueWillTimeout is how long a CONNECT waits for the wills of earlier connections.
const dueWillTimeout = time.Second

// Accept cancels the wills of a client's earlier connections that are still delayed, because its
// CONNECT is accepted now. epoch is that of its claim.
func (n *clusterNode) Accept(ctx context.Context, clientID string, epoch uint64) error {
	if o := n.State().Placement(clientID); o == nil || len(o.Due) == 0 {
		return nil
	}
	result, err := n.Replicator().Propose(ctx, fsm.AcceptCommand(clientID, epoch))
	switch {
	case errors.Is(err, errs.ErrResultUnknown): // it was applied
	case err != nil:
		return errs.WithCode(fmt.Errorf("accept client: %w", err), packets.ServerUnavailable)
	case result != true:
		return engine.ErrSuperseded
	}
	n.awaitDueWills(ctx, clientID)
	return nil
}

// awaitDueWills returns when the wills of a client's earlier connections have been published, at
// the latest after dueWillTimeout. Otherwise such a will could replace what the client retains from
// now on.
func (n *clusterNode) awaitDueWills(ctx context.Context, clientID string) {
	ctx, cancel := context.WithTimeout(ctx, dueWillTimeout)
	defer cancel()
	for {
		if o := n.State().Placement(clientID); o == nil || len(o.Due) == 0 {
			return
		}
		if !syncx.Sleep(ctx, dueWillTimeout/100) {
			return
		}
	}
}

// A client whose CONNECT is refused has no will [MQTT-3.1.2-7]. But the claim of the ClientID gives
// the will to the cluster, and other nodes publish it if they evict this node. So the CONNACK
// that refuses is sent only when the will is certainly cancelled. Otherwise the node closes the
// connection without a CONNACK, as section 3.1.4 allows. The client then sees the same as if the
// node had accepted the CONNECT and had failed.

// proposeClaim proposes a claim. For one with a will, it waits a second longer than ctx. If the
// claim is applied later still, proposeClaim cancels its will, and ends a session that it has
// started. For begins, see fsm.Claim.BeginCommand.
func (n *clusterNode) proposeClaim(ctx context.Context, claim *fsm.Claim, begins bool,
) (any, error) {
	hasWill := claim.Will != nil
	if !hasWill && !begins {
		return n.Replicator().Propose(ctx, claim.Command())
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	var decided atomic.Bool // by whichever comes first, the result or the end of the wait
	done := make(chan outcome, 1)
	command := claim.Command
	if begins {
		command = claim.BeginCommand
	}
	n.Replicator().ProposeAsync(command(), func(result any, err error) {
		if hasWill && err != nil && !errors.Is(err, errs.ErrCommandTooLarge) {
			err = engine.WithWillInDoubt(err)
		}
		if !decided.Swap(true) {
			done <- outcome{result, err}
		} else {
			n.undoClaim(claim, result)
		}
	})
	select {
	case o := <-done:
		return o.result, o.err
	case <-ctx.Done():
	}
	if !hasWill && !decided.Swap(true) {
		return nil, ctx.Err()
	}
	select { // with the result, the client can be told why it is refused
	case o := <-done:
		return o.result, o.err
	case <-time.After(time.Second):
	}
	if !decided.Swap(true) {
		return nil, engine.WithWillInDoubt(ctx.Err())
	}
	o := <-done
	return o.result, o.err
}

// undoClaim handles the result of a claim whose CONNECT has been refused meanwhile.
func (n *clusterNode) undoClaim(claim *fsm.Claim, result any) {
	switch c := result.(type) {
	case fsm.Claimed:
		if claim.Will != nil {
			n.WillDone(claim.ClientID, c.Epoch)
		}
	case fsm.Begun:
		if claim.Will != nil {
			n.WillDone(claim.ClientID, c.Epoch)
		}
		n.SessionEnded(claim.ClientID, c.Epoch) // or other users could not use the ClientID
	}
}

// CancelRefusedWill cancels the will of a refused CONNECT. It waits up to a second, and reports
// whether no node has published the will or will do so. evicted is the result of watchEviction from
// before the claim.
func (n *clusterNode) CancelRefusedWill(w *engine.Will, evicted func() bool) bool {
	engine.AwaitCancelled(n.WillDone(w.ClientID(), w.Epoch()))
	return n.State().IsWillOver(w.ClientID(), w.Epoch()) && !evicted()
}
