package engine

import (
	"bytes"
	"maps"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// UnreadSession is a session of a failed node whose queue is still only in the shared store. It has
// the subscriptions that the replicated state knows, and collects messages. So only the
// acknowledgements of these messages wait for the store, and not the goroutines that route them.
//
// It ends with Fill and FinishRestore, or with Abandon.
type UnreadSession struct {
	s          *Session
	term       uint64 // see Member.Term
	replicated *fsm.Session

	mu        sync.Mutex // after s.mu
	waits     []*ack.Pending
	strongest ack.Durability // of waits
	refuses   bool
}

// RestoreUnread is RestoreSession for a session that has not been read from the shared store. It
// does no I/O.
func (cl *Cluster) RestoreUnread(in *FailoverSession, term uint64) *UnreadSession {
	old, s := cl.beginRestore(in)
	s.SetTerm(term)
	u := &UnreadSession{s: s, term: term, replicated: in.Stored}
	s.expiry = in.Stored.Expiry
	s.ensureExtras().unread = u
	cl.exposeRestored(old, s, in)
	return u
}

// Unread returns nil unless the session is an UnreadSession. The caller holds s.mu.
func (s *Session) Unread() *UnreadSession { return s.readExtras().unread }

// await makes the acknowledgement of a message wait until the session is stored with it.
func (u *UnreadSession) await(r *Routed) {
	if r.durability == ack.DurabilityMemory || r.packet.QoS == 0 {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	a := r.Pending()
	if u.refuses { // since the message was admitted
		a.Fail(packets.ImplementationSpecificError)
		return
	}
	a.Add()
	u.waits = append(u.waits, a)
	u.strongest = max(u.strongest, r.durability)
}

// endWaits gives a result to the acknowledgements that wait.
func (u *UnreadSession) endWaits(code packets.ReasonCode) {
	u.mu.Lock()
	waits := u.waits
	u.waits = nil
	u.mu.Unlock()
	for _, a := range waits {
		a.Finish(code)
	}
}

// Refuse refuses the messages that wait, and all further ones, because the store does not answer.
// The session keeps those that it has collected, as the journal does when the store fails.
func (u *UnreadSession) Refuse() {
	u.mu.Lock()
	u.refuses = true
	u.mu.Unlock()
	u.endWaits(packets.ImplementationSpecificError)
}

// Refuses reports whether Refuse has been called.
func (u *UnreadSession) Refuses() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.refuses
}

// Fill gives the session what was read from the store.
func (u *UnreadSession) Fill(in *FailoverSession) {
	s := u.s
	u.correctSubscriptions(in.Stored)
	s.lock()
	defer s.mu.Unlock()
	if s.phase != PhaseRestoring {
		return // this node has been evicted
	}
	if !in.Placement.Creator.Known {
		s.setCreator(in.Stored.Creator())
	}
	s.restoreContents(in)
	s.countInQuota()
	s.dropRepetitions(in.Unrecorded())
}

// correctSubscriptions gives the session the subscriptions that the store has. They differ from the
// replicated ones if the node has failed during a SUBSCRIBE or an UNSUBSCRIBE.
func (u *UnreadSession) correctSubscriptions(stored *fsm.Session) {
	s := u.s
	surplus := maps.Collect(u.replicated.Subscriptions.All())
	for filter, record := range stored.Subscriptions.All() {
		if !bytes.Equal(surplus[filter], record) {
			s.restoreSubscription(filter, record)
		}
		delete(surplus, filter)
	}
	for filter := range surplus {
		s.unsubscribe(filter)
	}
}

// dropRepetitions removes the collected messages that repeat unrecorded entries. No node knew of
// these entries when the messages arrived. The caller holds s.mu.
func (s *Session) dropRepetitions(unrecorded []*core.Entry) {
	type exchange struct {
		publisher string
		key       dedup.Key
	}
	began := make(map[exchange]uint64)
	for _, e := range unrecorded {
		if e.Share == "" {
			began[exchange{e.Msg.Publisher, dedup.KeyOf(e.Msg.Origin)}] = e.Msg.Origin.At
		}
	}
	repeats := func(c Collected) bool {
		o := c.Msg.Origin
		if o == nil || c.Share != "" {
			return false
		}
		at := began[exchange{c.Msg.Publisher, dedup.KeyOf(o)}]
		free := max(c.free, s.b.cluster.State().Delivered.FreeSince(c.Msg.Publisher, o))
		return at >= free && dedup.Repeats(o, at)
	}
	extras := s.ensureExtras()
	extras.Early = slices.DeleteFunc(extras.Early, repeats)
	extras.Collected = slices.DeleteFunc(extras.Collected, repeats)
}

// FinishRestore is Session.FinishRestore. The collected messages are acknowledged when they are
// stored.
func (u *UnreadSession) FinishRestore() {
	b := u.s.b
	journal := b.journalOf(u.s.clientID)
	u.s.FinishRestore()
	u.mu.Lock()
	awaited := len(u.waits) > 0
	durability := u.strongest
	u.mu.Unlock()
	switch {
	case b.cluster.Term() != u.term:
		u.endWaits(packets.ServerUnavailable)
	case awaited:
		stored := ack.NewPending(u.endWaits)
		journal.Await(stored, durability)
		stored.Finish(packets.Success)
	}
}

// Abandon is Session.Abandon, with a result for the acknowledgements that wait.
func (u *UnreadSession) Abandon(code packets.ReasonCode) {
	u.s.Abandon()
	u.endWaits(code)
}
