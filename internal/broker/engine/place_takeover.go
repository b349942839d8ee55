package engine

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// This file has the steps of a takeover that change a session. node/takeover.go describes their
// order.

// Answers to CallOffer and CallFetch start with the version of the encoding and one of these.
const (
	AnswerNoSession        byte = iota // the session does not exist, or has ended
	AnswerSession                      // the requested data follows
	AnswerSuperseded                   // the client has connected again since, to yet another node
	AnswerStoreUnavailable             // the shared store fails, and lacks part of the session
	AnswerRetry                        // the move must begin again; see offer
)

// ErrSessionBusy makes the other node repeat its request.
var ErrSessionBusy = errors.New("shoal: the session is changing, or is at another node")

// ErrRetryMove makes the new node start the move of a session again.
var ErrRetryMove = errors.New("shoal: the move of the session must start again")

// FenceClient ends the connection of a client that has connected to another node. If there is none,
// the session must not expire before that node can fetch it. FenceClient is called on Apply's
// goroutine. cleanStart tells the will whether the session ends.
func (cl *Cluster) FenceClient(id string, cleanStart bool) {
	if !cl.IsUp() {
		return
	}
	s := cl.b.sessions.Wake(id).lockLive()
	if s == nil {
		return
	}
	c := s.conn
	s.deferExpiry()
	s.unlock()
	if c == nil {
		return
	}
	cl.Spawn(func() { cl.b.closeConn(cl.Context(), s, c, cleanStart) })
}

// UnsharedSubscriptions returns the subscriptions whose messages the next owner node collects.
func (s *Session) UnsharedSubscriptions() (subs []*Subscription) {
	s.lock()
	defer s.unlock()
	for sub := range s.subs.All() {
		if !sub.shared {
			subs = append(subs, sub)
		}
	}
	return subs
}

// EncodeOffer returns the answer to CallOffer.
func (p *Place) EncodeOffer() ([]byte, error) {
	s := p.s
	s.lock()
	defer s.unlock()
	if !s.phase.Lives() {
		return nil, ErrSessionBusy
	}
	failed := s.b.cluster.failedSequences.Now()
	p.ensureTransit().offered = &offer{at: time.Now(), last: s.queue.Last(), failed: failed}
	b := codec.AppendUint(membership.NewAnswer(AnswerSession), uint64(s.expiry))
	b = codec.AppendUint(b, uint64(s.subs.Len()))
	var suspended []string
	for sub := range s.subs.All() {
		stored := sub.stored()
		if s.replays != nil { // they fill the queue before the session moves
			stored.RetainedPending = false
		}
		b = stored.Append(b)
		if s.restrictions.Suspends(sub.filter) {
			suspended = append(suspended, sub.filter)
		}
	}
	for _, filter := range suspended { // these fill the rest of the answer
		b = codec.AppendString(b, filter)
	}
	return b, nil
}

// BeginTransfer starts to transfer the session to another node. From now on it gets no messages of
// shared groups, and redelivers none: if another member did not take them, they would come back
// when the session has left.
func (p *Place) BeginTransfer() error {
	s := p.s
	s.lock()
	defer s.unlock()
	if s.conn != nil || !s.isQuiescent() || !s.enter(PhaseTransferring) {
		return ErrSessionBusy
	}
	if s.countsAtNextOwner() {
		s.updateQueuedBytes()
		s.charge.Account().ReportNow() // so that it arrives before the session
	}
	return nil
}

// Transfer is encodeTransfer, but fails if the answer may have only some of the copies that a
// session gets of one message with WithDeliveryPerSubscription. The next owner node would drop all
// copies that it has collected.
func (p *Place) Transfer(ctx context.Context, index, replicated uint64) ([]byte, error) {
	s := p.s
	before := s.LastNumber()
	b, err := p.encodeTransfer(index, replicated)
	if err != nil || !s.b.cfg.PerSubscription {
		return b, err
	}
	after := s.LastNumber()
	err = s.b.cluster.Routing().Wait(ctx)
	s.lock()
	defer s.unlock()
	transferred := make(map[MsgID]bool)
	s.queue.Entries(func(e *core.Entry) {
		if e.Seq > before && transferred[e.Msg.ID] {
			err = ErrSessionBusy
		}
		transferred[e.Msg.ID] = e.Seq <= after
	})
	return b, err
}

// encodeTransfer returns the answer to CallFetch. index is the membership index at which every node
// had finished the messages that it had routed here. replicated is the number of the last entry
// that all nodes know. The session may have started to redeliver a message since AwaitQuiescent has
// returned, so encodeTransfer checks again that it is quiescent.
func (p *Place) encodeTransfer(index, replicated uint64) ([]byte, error) {
	s := p.s
	s.lock()
	defer s.unlock()
	if s.conn != nil || s.phase.Arrives() || !s.isQuiescent() || !s.enter(PhaseTransferring) {
		return nil, ErrSessionBusy
	}
	paged, offered := s.queue.Paged(), p.transit().offered
	if offered.mustBeginAgain(paged) {
		return membership.NewAnswer(AnswerRetry), nil
	}
	b := codec.AppendUint(membership.NewAnswer(AnswerSession), index)
	b = codec.AppendUint(b, replicated)
	count := 0
	var entries []byte
	s.queue.Entries(func(e *core.Entry) {
		count++
		entries = record.AppendEntry(entries, e)
	})
	if paged != nil {
		count++
		entries = s.queue.appendPaged(entries, paged)
	}
	b = append(codec.AppendUint(b, uint64(count)), entries...)
	b = codec.AppendUint(b, s.queue.Last())
	ids := s.queue.Unreleased()
	b = codec.AppendUint(b, uint64(len(ids)))
	for _, id := range ids {
		b = codec.AppendUint(b, uint64(id))
	}
	b = s.b.cluster.State().Delivered.AppendHistory(b, s.clientID)
	return offered.appendDropped(b), nil
}

// readTransferred reads the entries of a transfer. The caller holds s.mu.
func (s *Session) readTransferred(r *codec.Reader) (entries []core.Entry) {
	for range r.Count() {
		e := record.ReadEntryHead(r)
		if e.State != core.Done {
			e.Msg = record.ReadMessage(r)
			entries = append(entries, e)
			continue
		}
		s.queue.readPaged(r, &e)
		s.queueChanged()
	}
	return entries
}

// DropTransferred deletes a session that has moved to another node. It is called on Apply's
// goroutine.
func (cl *Cluster) DropTransferred(id string) {
	if !cl.IsUp() {
		return
	}
	s := cl.b.sessions.Wake(id).lockLive()
	if s == nil {
		return
	}
	s.disown(PhaseMoved)
	s.unlock()
	cl.State().Delivered.ForgetLocalOf(id)
	cl.Spawn(s.End)
}

// BeginFetch creates a session in PhaseFetching, which collects messages for the subscriptions
// that its owner node has sent.
func (cl *Cluster) BeginFetch(id string, offer *codec.Reader) (*Session, []*Subscription, error) {
	b := cl.b
	s := b.newSession(id)
	s.setCreator(b.cluster.State().CreatorOf(id))
	s.expiry = offer.Uint32()
	s.began = monitor.BeganMoved
	s.enter(PhaseFetching)
	var subs []*Subscription
	for range offer.Count() {
		sub, err := b.readSubscription(id, offer)
		if err != nil {
			return s, nil, err
		}
		if sub == nil {
			continue
		}
		sub.s = s
		subs = append(subs, sub)
	}
	suspended := make(map[string]bool)
	for offer.More() && offer.Err() == nil {
		suspended[offer.String()] = true
	}
	if err := cl.putArriving(s); err != nil {
		return s, nil, err
	}
	for _, sub := range subs {
		d := decision{Restriction: b.access.StoredRestriction(suspended[sub.filter])}
		if _, err := s.subscribe(sub, d); err != nil {
			return s, nil, err
		}
	}
	return s, subs, offer.Err()
}

// putArriving makes a session that is moving here the session of its client. It returns
// ErrRetryMove if this node has become the successor. The session must not have subscriptions yet.
func (cl *Cluster) putArriving(s *Session) error {
	old := cl.b.sessions.Wake(s.clientID) // before the check, so that it is not the restored one
	if cl.State().IsOwner(cl.Name(), s.clientID) {
		return ErrRetryMove
	}
	old.Abandon() // from an earlier move
	s.Visit(s.countInQuota)
	// If a failover has started meanwhile, it has not seen s. Then s must collect
	// nothing.
	if !cl.b.sessions.putAfter(old, s) || cl.State().IsOwner(cl.Name(), s.clientID) {
		return ErrRetryMove
	}
	s.place.forgetEarlierDeliveries()
	return nil
}

// MayHaveCollected reports whether messages have arrived for a session that is being moved here. A
// session that has ended no longer knows that.
func (p *Place) MayHaveCollected() bool {
	p.s.lock()
	defer p.s.unlock()
	return len(p.transit().Collected) > 0 || !p.s.phase.Lives()
}

// FinishFetch puts the messages from the session's owner node in front of those that were collected
// here.
func (cl *Cluster) FinishFetch(s *Session, whole *codec.Reader) error {
	s.lock()
	defer s.unlock()
	if !s.phase.Lives() { // before ReadHistory, which changes shared state
		return ErrSuperseded
	}
	s.place.lastTransferred = whole.Uint()
	entries := s.readTransferred(whole)
	if whole.Err() != nil {
		return whole.Err()
	}
	cl.State().Share(s.clientID, entries)
	seen := make(map[MsgID]struct{})
	for _, e := range entries {
		seen[e.Msg.ID] = struct{}{}
		// If the last owner node fails before the sender has its answer, another member gets a
		// copy.
		e.Redelivered = e.Redelivered || (e.Share != "" && e.QoS == 2)
		s.queue.Resume(e)
	}
	s.queue.Skip(whole.Uint())
	for range whole.Count() {
		s.queue.ResumeReceived(uint16(whole.Uint()))
	}
	known := cl.State().Delivered.ReadHistory(whole, s.clientID)
	for _, id := range readDropped(whole) {
		seen[id] = struct{}{}
	}
	if cl.sharedWriter != nil {
		s.place.fetchedStored(whole)
	}
	collected := s.place.transit().Collected
	s.enter(PhaseCommitting)
	s.place.ensureTransit().History = known
	for i := range collected {
		c := &collected[i]
		_, twice := seen[c.Msg.ID]
		if !twice && !known.Has(c.Msg.Publisher, c.origin, c.filter, c.free) {
			s.queue.Push(c.Entry)
		}
	}
	return whole.Err()
}

// ProposeMove completes m with the messages that have arrived since the session left its previous
// owner node, and passes it to propose. It does so with the session's lock held, so that later
// changes are proposed after the move. It returns false if the session has ended here.
func (p *Place) ProposeMove(m fsm.Move, propose func(cmd []byte)) bool {
	s := p.s
	s.lock()
	defer s.unlock()
	if !s.phase.Lives() {
		return false
	}
	m.From = p.lastTransferred
	s.queue.Entries(func(e *core.Entry) {
		if e.Seq > p.lastTransferred {
			m.Tail = append(m.Tail, *e)
		}
	})
	// If the CONNECT is refused after this, the session must not end earlier than before.
	m.Expiry = max(m.Expiry, s.expiry)
	p.serve(m.Epoch)
	s.setDurable(true)
	propose(m.Command())
	return true
}

// MoveCommitted is called when the replicated log has the move of ProposeMove.
func (p *Place) MoveCommitted() {
	s := p.s
	s.lock()
	defer s.unlock()
	if s.phase == PhaseCommitting {
		s.enter(PhaseOwned) // not before, since the session could not return what its groups got
		s.awaitConnect()    // it may have timed out
		p.endMissing()
	}
}

// endMissing tells the other nodes which messages the session no longer has, although the
// replicated log had them when the session moved here: its queue was full, and later messages have
// replaced them on the way. A successor would otherwise send them after the later ones. The caller
// holds s.mu.
func (p *Place) endMissing() {
	s := p.s
	var paged fsm.Range
	if all := s.queue.Paged(); all != nil {
		paged = fsm.Range{From: all.From, Through: all.Through}
	}
	numbers := s.b.cluster.State().Numbers(s.clientID, p.lastTransferred, paged)
	endBefore := func(seq uint64) {
		for ; len(numbers) > 0 && numbers[0] < seq; numbers = numbers[1:] {
			s.b.journal.EntryEnded(s, &core.Entry{Seq: numbers[0]})
		}
	}
	s.queue.EachStored(func(e *core.Entry) {
		endBefore(e.Seq)
		if len(numbers) > 0 && numbers[0] == e.Seq {
			numbers = numbers[1:]
		}
	})
	endBefore(math.MaxUint64)
}

// DiscardFetched deletes a session that could not be moved here. The cluster is not told, since the
// session is still at its owner node.
func (cl *Cluster) DiscardFetched(s *Session) {
	if s != nil {
		s.place.EndMove(packets.Success) // the owner node has everything that arrived here
		s.Abandon()
	}
}

// DiscardUnlessNewer discards s, unless this node has a newer version of the client's session, or
// is about to get one: a later CONNECT has fetched it, or it has failed over to this node.
func (cl *Cluster) DiscardUnlessNewer(s *Session) {
	if cl.b.sessions.liveSession(s.clientID) == s && !cl.State().IsOwner(cl.Name(), s.clientID) {
		cl.DiscardFetched(s)
	}
}
