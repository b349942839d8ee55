package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/fsm"
)

// When a client connects to another node, its session moves there in these steps (guarantees 3, 4
// and 8):
//
//  1. The new node claims the ClientID in the replicated log. When the old node applies the
//     claim, it fences the old connection, which then neither delivers nor acknowledges. The
//     old session still collects messages.
//  2. The new node fetches the session's subscriptions. The old node answers when every node
//     routes their messages to it. The new node waits until all messages that were already sent
//     to it have arrived. Then it subscribes, and waits until every node routes messages for the
//     session to it as well. From now on it collects them.
//  3. The new node fetches the session. Before the old node answers, it waits for every
//     message that other nodes routed to it before step 2. So the session that it sends has
//     all of them, in order.
//  4. The new node again waits for the messages that were already sent to it. It appends what
//     it has collected since step 2, except for messages that also came with the session, and
//     proposes the move to the replicated log. When the log has it, the old node deletes the
//     session.
//
// If a third node fails between steps 2 and 4, some of its messages may not have reached the
// old node. They are sent again, but would then be queued behind newer messages of the same
// publisher that the new node has collected. The new node therefore drops what it has collected
// and returns to step 2. It does the same if the old node has restarted, since that node no longer
// knows of the move. If the old node restarts or leaves later still, the replicated log refuses the
// move, and the new node returns to step 2 with the session's present owner.
//
// If the new node fails before step 4, the old node still has the session. A client without a
// session needs only the claim and the move, which may be one command; see fsm.Claim.BeginCommand.

// Claim makes this node the owner of a ClientID. If another node has the session, Claim fetches it,
// or ends it on a clean start. The session returned is nil if there is none. The caller has the
// local claim on the ClientID.
func (n *clusterNode) Claim(ctx context.Context, claim fsm.Claim, expiry uint32, w *engine.Will) (
	epoch uint64, s *engine.Session, err error,
) {
	id, cleanStart := claim.ClientID, claim.CleanStart
	n.b.Sessions().DeferExpiry(id) // there may be no leader for some time
	claim.Will = engine.EncodeWill(w, expiry)
	withdrawal := fsm.Withdrawal{ClientID: id, After: n.State().Epoch()}
	result, err := n.proposeClaim(ctx, &claim, expiry == 0)
	if err != nil {
		n.Withdraw(withdrawal) // the claim may still be applied
		return 0, nil, fmt.Errorf("claim client: %w", err)
	}
	if begun, ok := result.(fsm.Begun); ok {
		if w != nil {
			w.Claimed(begun.Epoch)
		}
		return begun.Epoch, nil, nil
	}
	c, ok := result.(fsm.Claimed)
	if !ok {
		return 0, nil, fmt.Errorf("claim client: %w", asError(result))
	}
	if w != nil {
		w.Claimed(c.Epoch)
	}
	m := fsm.Move{ClientID: id, Claimed: c, Expiry: expiry}
	for {
		s, err = n.move(ctx, &m, cleanStart)
		if err == nil {
			return c.Epoch, s, nil
		}
		o := n.State().Placement(id)
		if !errors.Is(err, engine.ErrSuperseded) || !hasFailedOver(o, &m) || o.Node != n.Name() {
			if m.What != fsm.Whole {
				withdrawal.Begun = c.Epoch
			}
			n.Withdraw(withdrawal)
			return 0, nil, err
		}
		m.Owner = o.Owner
	}
}

// Withdraw tells the cluster that a CONNECT was refused after its claim. The caller still has the
// local claim on the ClientID, so the command comes before that of the client's next CONNECT here.
func (n *clusterNode) Withdraw(w fsm.Withdrawal) {
	n.ProposeAsMember(w.Command(), ack.DurabilityDefault, func(any, error) {})
}

// repeatRelease releases a ClientID whose session has ended while a claim was open. The first
// release has had no effect, and the node that made the claim has withdrawn it since.
func (n *clusterNode) repeatRelease(id string) {
	ctx := n.Context()
	// The end of the session may be among the changes that are not in the log yet. If the store
	// fails, the replicated state still has the session, and nothing is released.
	_ = n.b.FlushSession(ctx, id)
	if n.AwaitServing(ctx) != nil {
		return
	}
	release, err := n.b.Sessions().Claim(ctx, id)
	if err != nil {
		return
	}
	defer release()
	n.WithinTerm(func() {
		if n.Serving() && !n.b.Sessions().Has(id) && n.State().Stored(n.Name(), id) == nil {
			n.SessionEnded(id, 0)
		}
	})
}

// AwaitReplaced returns when the replicated log has the new session s in place of the one that a
// CONNECT has ended on this node. Otherwise a successor could continue the old session
// [MQTT-3.1.2-4]. epoch is that of the claim. There is nothing to wait for if the claim came with a
// move, which replaces the session itself, or if neither session is stored.
func (n *clusterNode) AwaitReplaced(ctx context.Context, s *engine.Session, epoch uint64,
	expiry uint32,
) error {
	if o := n.State().Placement(s.ClientID()); o == nil || o.MovedEpoch == epoch {
		return nil
	}
	if expiry > 0 {
		s.Place().WriteIfNew(epoch, expiry)
	} else if n.State().Stored(n.Name(), s.ClientID()) == nil {
		return nil
	}
	return ack.Await(ctx, func(a *ack.Pending) { n.logStore.Await(a, ack.DurabilityQuorum) })
}

// hasFailedOver reports whether the owner of a moving session has failed or left, while the claim
// of the move is still the last one. o may be nil.
func hasFailedOver(o *fsm.Placement, m *fsm.Move) bool {
	return o != nil && o.Epoch == m.Epoch && m.Owner != "" &&
		(o.Owner != m.Owner || o.FailoverIndex > m.FailoverIndex)
}

// move does steps 2 to 4, and returns the session or nil. It updates m as fetch does.
func (n *clusterNode) move(ctx context.Context, m *fsm.Move, cleanStart bool,
) (*engine.Session, error) {
	s, err := n.fetch(ctx, m, cleanStart)
	switch {
	case err != nil:
		return nil, err
	case m.Owner == n.Name():
		return n.currentSession(ctx, m.ClientID, cleanStart)
	case s != nil:
		m.What = fsm.Whole
	case cleanStart:
		m.What = fsm.Discarded
	default:
		m.What = fsm.None
	}
	if err := n.failovers.AwaitIndex(ctx, m.FailoverIndex); err != nil {
		n.DiscardFetched(s)
		return nil, err
	}
	n.adoptions.hurry(m.FailoverIndex, m.ClientID) // another node has got it in that failover
	return s, n.placement.commitMove(ctx, s, *m)
}

// ownedSession returns the session of a client whose owner is this node, or nil if it has ended. It
// waits until restored sessions are ready. If the session exists only in the replicated state,
// because the CONNECT that was to move it here was cancelled before the move was committed,
// ownedSession creates it from there.
func (n *clusterNode) ownedSession(ctx context.Context, id string) (*engine.Session, error) {
	if err := n.awaitRestored(ctx, id); err != nil {
		return nil, err
	}
	if s := n.b.Sessions().Wake(id); s != nil && !s.IsElsewhere() {
		if s.HasEnded() {
			return nil, s.AwaitCleared(ctx)
		}
		return s, nil
	}
	in := n.State().Stored(n.Name(), id)
	if in == nil {
		return nil, nil
	}
	if found, err := n.placement.load(ctx, in); !found {
		return nil, err
	}
	s := n.RestoreSession(in)
	s.Place().FinishRestore()
	return s, nil
}

func asError(v any) error {
	err, ok := v.(error)
	switch {
	case !ok:
		return errors.New("unexpected answer from the agreed order")
	case errors.Is(err, fsm.ErrNotCreator):
		return engine.ErrOtherPrincipal
	case errors.Is(err, fsm.ErrSuperseded):
		return engine.ErrSuperseded
	}
	return err
}

// A session that comes from another node, by a move or by a failover, replaces what this node
// has of the client. Both may happen at the same time: if the owner of a moving session fails,
// this node may be the successor. These rules hold in every order of the two:
//
//   - The restored session stays. It may have messages that nobody else has.
//   - The local deliveries to a ClientID (package dedup) belong to the session that lives. A
//     session that comes here forgets all earlier ones, and a session that no longer lives neither
//     adds nor removes any.

// awaitRestored returns when no failover will replace the session of a client any more. It returns
// ErrStoreUnavailable if the failover of the session has to wait for the shared store.
func (n *clusterNode) awaitRestored(ctx context.Context, id string) error {
	var index uint64
	if o := n.State().Placement(id); o != nil && o.Owner == n.Name() {
		index = o.FailoverIndex
	}
	// The replicated state names the successor before the failover is queued.
	if err := n.failovers.AwaitIndex(ctx, index); err != nil {
		return err
	}
	if err := n.failovers.awaitReadable(ctx); err != nil {
		return err
	}
	if index > n.failovers.done.Load() {
		return engine.ErrStoreUnavailable
	}
	n.adoptions.hurry(index, id)
	s := n.b.Sessions().Wake(id)
	if s == nil {
		return nil
	}
	s.Visit(func() { n.Hurry(s.Place().Unread()) })
	return s.Place().AwaitRead(ctx)
}
