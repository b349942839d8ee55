package engine

import (
	"bytes"
	"context"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// UnreadSession is an adopted session that has woken, and whose queue is still only in the store.
// It has its subscriptions, and collects messages. So only the acknowledgements of these messages
// wait for the store, and not the goroutines that route them.
//
// Node.Read ends it with Fill and FinishRestore, or with Session.Abandon.
type UnreadSession struct {
	Session         *Session
	nothingRerouted bool
	lastBroadcast   uint64 // the position of the session when it woke

	mu        sync.Mutex // after Session.mu
	waits     []*ack.Pending
	strongest ack.Durability // of waits
	refuses   bool
	decided   chan struct{} // closed when the session is read, or refuses
	decide    sync.Once
}

// beginReading is called when an adopted session wakes. The caller holds s.mu.
func (p *Place) beginReading() {
	s := p.s
	s.initQueue() // the record had only its size
	s.enter(PhaseRestoring)
	p.unread.Session = s
	p.unread.lastBroadcast = s.lastBroadcast
	p.unread.decided = make(chan struct{})
	s.b.cluster.node.Read(p.unread)
}

// AwaitRead returns when the session is no UnreadSession any more, or ErrStoreUnavailable.
func (p *Place) AwaitRead(ctx context.Context) (err error) {
	if p == nil {
		return nil
	}
	s := p.s
	var u *UnreadSession
	s.Visit(func() { u = p.unread })
	if u == nil {
		return nil
	}
	select {
	case <-u.decided:
	case <-ctx.Done():
		return ctx.Err()
	}
	s.Visit(func() {
		if s.phase == PhaseRestoring {
			err = ErrStoreUnavailable
		}
	})
	return err
}

// NothingRerouted returns that field of the FailoverSession for Fill. isLate says that no further
// message can arrive that was on its way to the failed node.
func (u *UnreadSession) NothingRerouted(isLate bool) bool {
	s := u.Session
	s.lock()
	defer s.unlock()
	s.place.takeBeforeCollected()
	return u.nothingRerouted || isLate && len(s.place.transit().Early) == 0
}

// takeBeforeCollected takes the broadcasts if a message has been collected, since one of them may
// have been on its way to the failed node. The caller holds s.mu.
func (p *Place) takeBeforeCollected() {
	if len(p.transit().Collected) > 0 {
		p.s.takeMissed()
	}
}

// Unread returns nil unless the session is an UnreadSession. The caller holds s.mu.
func (p *Place) Unread() *UnreadSession { return p.read().unread }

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
	finishEach(waits, code)
	u.decide.Do(func() { close(u.decided) })
}

// Refuse gives a result to the messages that wait, and refuses all further ones. The session keeps
// those that it has collected, as the journal does when the store fails.
func (u *UnreadSession) Refuse(code packets.ReasonCode) {
	u.mu.Lock()
	u.refuses = true
	u.mu.Unlock()
	u.endWaits(code)
}

// Refuses reports whether Refuse has been called.
func (u *UnreadSession) Refuses() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.refuses
}

// Fill gives the session what was read from the store.
func (u *UnreadSession) Fill(in *FailoverSession) {
	s := u.Session
	s.correctSubscriptions(in.Stored)
	s.lock()
	defer s.unlock()
	if s.phase != PhaseRestoring {
		return // this node has been evicted
	}
	if !in.Placement.Creator.Known {
		s.setCreator(in.Placement.Creator.Or(in.Stored.Creator()))
	}
	u.nothingRerouted = in.NothingRerouted
	s.place.restoreContents(in)
	s.countInQuota()
	s.place.dropRepetitions(in.Unrecorded())
}

// correctSubscriptions gives the session the subscriptions that the store has. They differ from the
// replicated ones if the node has failed during a SUBSCRIBE or an UNSUBSCRIBE.
func (s *Session) correctSubscriptions(stored *fsm.Session) {
	var surplus map[string][]byte
	s.Visit(func() { surplus = s.EncodedSubscriptions() })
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
func (p *Place) dropRepetitions(unrecorded []*core.Entry) {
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
		free := max(c.free, p.s.b.cluster.State().Delivered.FreeSince(c.Msg.Publisher, o))
		return at >= free && dedup.Repeats(o, at)
	}
	t := p.ensureTransit()
	t.Early = slices.DeleteFunc(t.Early, repeats)
	t.Collected = slices.DeleteFunc(t.Collected, repeats)
}

// FinishRestore is Place.FinishRestore. The collected messages are acknowledged when they are
// stored.
func (u *UnreadSession) FinishRestore() {
	s := u.Session
	s.Visit(s.place.takeBeforeCollected)
	s.place.FinishRestore()
	u.decide.Do(func() { close(u.decided) })
	u.mu.Lock()
	awaited := len(u.waits) > 0
	durability := u.strongest
	u.mu.Unlock()
	switch {
	case s.IsElsewhere():
		u.endWaits(packets.ServerUnavailable)
	case awaited:
		stored := ack.NewPending(u.endWaits)
		s.b.journalOf(s.clientID).Await(stored, durability)
		stored.Finish(packets.Success)
	}
}

// Vanish is Session.Abandon for a session that the store does not have. Its messages are
// acknowledged, since it had ended before they came.
func (u *UnreadSession) Vanish() {
	u.Session.Visit(func() { u.Session.disown(PhaseMoved) })
	u.endWaits(packets.Success)
	u.Session.Abandon()
}
