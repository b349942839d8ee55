package engine

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Answers to callOffer and callFetch begin with the version of the encoding and one of these.
const (
	answerNoSession        byte = iota // the session does not exist, or has ended
	answerSession                      // the requested data follows
	answerSuperseded                   // the client has connected again since, to yet another node
	answerStoreUnavailable             // the shared store fails, and does not have the whole session
	answerRetry                        // the move must begin again; see maxDuplicates
)

// errSessionBusy makes the other node repeat its request.
var errSessionBusy = errors.New("shoal: the session is changing, or is at another node")

// errRetryMove makes the new node begin the move of a session again.
var errRetryMove = errors.New("shoal: the move of the session must begin again")

// fence ends the connection of a client that has connected to another node. If there is none, the
// session must not expire before that node can fetch it. fence is called on Apply's goroutine.
// cleanStart tells the will whether the session ends.
func (n *cluster) fence(id string, cleanStart bool) {
	s := n.b.sessions.get(id)
	if s == nil || !n.isUp() {
		return
	}
	s.mu.Lock()
	c := s.conn
	s.deferExpiry()
	s.mu.Unlock()
	if c == nil {
		return
	}
	n.spawn(func() { n.b.closeConn(n.context, s, c, cleanStart) })
}

// unsharedSubscriptions returns the subscriptions whose messages the next home collects.
func (s *session) unsharedSubscriptions() (subs []*subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sub := range s.subs {
		if !sub.shared {
			subs = append(subs, sub)
		}
	}
	return subs
}

// offer returns the answer to callOffer.
func (s *session) offer() ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.phase.lives() {
		return nil, errSessionBusy
	}
	s.offered, s.duplicates = &transferOffer{time.Now(), s.b.cluster.failedSequences.Now()}, nil
	b := codec.AppendUint(newAnswer(answerSession), uint64(s.expiry))
	b = codec.AppendUint(b, uint64(len(s.subs)))
	for _, sub := range s.subs {
		b = appendSubscription(b, sub)
	}
	return b, nil
}

// beginTransfer begins the departure of the session. From now on it gets no messages of shared groups, and
// hands on none: if another member did not take them, they would come back when the session has
// left.
func (s *session) beginTransfer() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn != nil || !s.isQuiescent() || !s.enter(phaseTransferring) {
		return errSessionBusy
	}
	return nil
}

// last returns the number of the last entry.
func (s *session) last() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.queue.Last()
}

// transfer is handOver, but fails if the answer may have only some of the copies that a
// session gets of one message with WithDeliveryPerSubscription. The next home would drop all
// copies that it has collected.
func (s *session) transfer(ctx context.Context, step, kept uint64) ([]byte, error) {
	before := s.last()
	b, err := s.encodeTransfer(step, kept)
	if err != nil || !s.b.cfg.PerSubscription {
		return b, err
	}
	after := s.last()
	err = s.b.cluster.routing.wait(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	handed := make(map[msgID]bool)
	s.queue.Entries(func(e *core.Entry) {
		if e.Seq > before && handed[e.Msg.ID] {
			err = errSessionBusy
		}
		handed[e.Msg.ID] = e.Seq <= after
	})
	return b, err
}

// encodeTransfer returns the answer to callFetch. step is the log index of the last node that had come or
// was lost when every node had finished the messages that it had routed here. kept is the number of
// the last entry that all nodes know. The session may have begun to hand on a message since
// awaitExchanges has returned, so handOver checks again that it is settled.
func (s *session) encodeTransfer(step, kept uint64) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn != nil || s.phase.arrives() || !s.isQuiescent() || !s.enter(phaseTransferring) {
		return nil, errSessionBusy
	}
	if len(s.duplicates) >= maxDuplicates {
		return newAnswer(answerRetry), nil
	}
	b := codec.AppendUint(newAnswer(answerSession), step)
	b = codec.AppendUint(b, kept)
	count := 0
	var entries []byte
	s.queue.Entries(func(e *core.Entry) {
		count++
		entries = record.AppendEntry(entries, e)
	})
	b = append(codec.AppendUint(b, uint64(count)), entries...)
	b = codec.AppendUint(b, s.queue.Last())
	ids := s.queue.Unreleased()
	b = codec.AppendUint(b, uint64(len(ids)))
	for _, id := range ids {
		b = codec.AppendUint(b, uint64(id))
	}
	b = s.b.cluster.state.Delivered.AppendHistory(b, s.clientID)
	b = codec.AppendUint(b, uint64(len(s.duplicates)))
	for _, id := range s.duplicates {
		b = codec.AppendUint(codec.AppendUint(b, id.Origin), id.Number)
	}
	return b, nil
}

// dropTransferred deletes a session that has moved to another node. It is called on Apply's goroutine.
func (n *cluster) dropTransferred(id string) {
	s := n.b.sessions.get(id)
	if s == nil || !n.isUp() {
		return
	}
	s.disown(phaseMoved)
	n.state.Delivered.ForgetLocalOf(id)
	n.spawn(s.end)
}

// beginFetch creates a session that collects, with the subscriptions that its home has sent.
func (n *cluster) beginFetch(id string, offer *codec.Reader) (*session, []*subscription, error) {
	b := n.b
	s := b.newSession(id)
	s.setCreator(b.cluster.state.CreatorOf(id))
	s.expiry = offer.Uint32()
	s.enter(phaseFetching)
	var subs []*subscription
	for range offer.Count() {
		sub, err := b.readSubscription(offer)
		if err != nil {
			return s, nil, err
		}
		if sub == nil {
			continue
		}
		sub.s = s
		subs = append(subs, sub)
	}
	if err := n.putArriving(s); err != nil {
		return s, nil, err
	}
	for _, sub := range subs {
		if _, err := s.subscribe(sub); err != nil {
			return s, nil, err
		}
	}
	return s, subs, offer.Err()
}

// putArriving makes a session that is moving here the session of its client. It returns
// errRetryMove if this node has become the heir. The session must not have subscriptions yet.
func (n *cluster) putArriving(s *session) error {
	old := n.b.sessions.get(s.clientID) // before the check, so that it is not the inherited one
	if n.state.IsHome(n.name(), s.clientID) {
		return errRetryMove
	}
	if old != nil { // from an earlier move
		old.abandon()
	}
	s.countInQuota()
	// If the inheritance has begun meanwhile, it has not seen s. Then s must collect nothing.
	if !n.b.sessions.putAfter(old, s) || n.state.IsHome(n.name(), s.clientID) {
		return errRetryMove
	}
	s.forgetEarlierDeliveries()
	return nil
}

// mayHaveCollected reports whether messages have arrived for a session that is being moved here. A
// session that has ended no longer knows that.
func (s *session) mayHaveCollected() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.collected) > 0 || !s.phase.lives()
}

// finishFetch puts the messages from the session's home in front of those that were collected here.
func (n *cluster) finishFetch(s *session, whole *codec.Reader) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.phase.lives() { // before ReadHistory; see succession.go
		return errSuperseded
	}
	s.lastTransferred = whole.Uint()
	var entries []core.Entry
	for range whole.Count() {
		entries = append(entries, record.ReadEntry(whole))
	}
	if whole.Err() != nil {
		return whole.Err()
	}
	n.state.Share(s.clientID, entries)
	had := make(map[msgID]struct{})
	for _, e := range entries {
		had[e.Msg.ID] = struct{}{}
		// If the last home is lost before the sender has its answer, another member gets a copy.
		e.Handed = e.Handed || (e.Share != "" && e.QoS == 2)
		s.queue.Resume(e)
	}
	s.queue.Skip(whole.Uint())
	for range whole.Count() {
		s.queue.ResumeReceived(uint16(whole.Uint()))
	}
	known := n.state.Delivered.ReadHistory(whole, s.clientID)
	for range whole.Count() {
		had[msgID{Origin: whole.Uint(), Number: whole.Uint()}] = struct{}{}
	}
	if n.sharedWriter != nil {
		s.fetchedStored(whole)
	}
	gathered := s.collected
	s.enter(phaseCommitting)
	s.history = known
	for i := range gathered {
		c := &gathered[i]
		_, twice := had[c.Msg.ID]
		if !twice && !known.Has(c.Msg.Publisher, c.origin, c.filter, c.free) {
			s.queue.Push(c.Entry)
		}
	}
	return whole.Err()
}

// proposeMove completes m with the messages that have arrived since the session left its previous
// home, and passes it to propose. It does so with the session's lock held, so that later changes
// are proposed after the move. It returns false if the session has ended here.
func (s *session) proposeMove(m fsm.Move, propose func(cmd []byte)) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.phase.lives() {
		return false
	}
	m.From = s.lastTransferred
	s.queue.Entries(func(e *core.Entry) {
		if e.Seq > s.lastTransferred {
			m.Tail = append(m.Tail, *e)
		}
	})
	// If the CONNECT is refused after this, the session must not end earlier than before.
	m.Expiry = max(m.Expiry, s.expiry)
	s.epoch, s.servedEpoch = m.Epoch, m.Epoch
	s.setDurable(true)
	propose(m.Command())
	return true
}

// moveCommitted is called when the replicated log has the move of proposeMove.
func (s *session) moveCommitted() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.phase == phaseCommitting {
		s.enter(phaseOwned) // not before, since the session could not return what its groups got
		s.awaitConnect()    // it may have timed out
		s.endMissing()
	}
}

// endMissing tells the other nodes which messages the session no longer has, although the
// replicated log had them when the session moved here: its queue was full, and later messages have
// replaced them on the way. An heir would otherwise send them after the later ones. The caller
// holds s.mu.
func (s *session) endMissing() {
	numbers := s.b.cluster.state.Numbers(s.clientID, s.lastTransferred)
	endBefore := func(seq uint64) {
		for ; len(numbers) > 0 && numbers[0] < seq; numbers = numbers[1:] {
			s.b.journal.entryEnded(s, &core.Entry{Seq: numbers[0]})
		}
	}
	s.queue.Kept(func(e *core.Entry) {
		endBefore(e.Seq)
		if len(numbers) > 0 && numbers[0] == e.Seq {
			numbers = numbers[1:]
		}
	})
	endBefore(math.MaxUint64)
}

// discard deletes a session that could not be moved here. The cluster is not told, since the
// session is still at its home.
func (n *cluster) discard(s *session) {
	if s != nil {
		s.endMove(packets.Success) // the home has everything that arrived here
		s.abandon()
	}
}

// discardUnlessNewer discards s, unless this node has a newer version of the client's session, or
// is about to get one: a later CONNECT has brought it here, or this node has inherited it from
// its home.
func (n *cluster) discardUnlessNewer(s *session) {
	if n.b.sessions.get(s.clientID) == s && !n.state.IsHome(n.name(), s.clientID) {
		n.discard(s)
	}
}
