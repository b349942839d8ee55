package engine

import (
	"context"
	"slices"
	"time"

	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// A session that ends hands on its messages of shared groups; see handon.go. It stays in the store
// until other members have them.

// leftPatience is how long the end of a session blocks its caller. The end then continues on
// another goroutine.
const leftPatience = 5 * time.Second

// giveLeft hands on left, the messages of shared groups that an ended session has left. It calls
// then when other members have them, and those that the session had lent before. Until then, the
// client gets no new session; see awaitCleared. giveLeft itself returns within leftPatience.
// removed is the result of nodeRemoved from before the session ended.
func (s *session) giveLeft(left []core.Entry, removed func() bool, then func()) {
	give := func() { s.handOn(left, removed) }
	if slices.ContainsFunc(left, func(e core.Entry) bool { return s.b.knownHereAlone(&e) }) {
		s.b.whenAgreed(give)
	} else {
		give()
	}
	n, life := s.b.cluster, s.b.life
	if n != nil {
		life = n.life
	}
	if s.isGiven(life, removed) {
		then()
		return
	}
	n.spawn(func() {
		for !s.isGiven(life, removed) {
		}
		then()
	})
}

// isGiven waits up to leftPatience, and reports whether there is nothing more to wait for.
func (s *session) isGiven(life context.Context, removed func() bool) bool {
	ctx, cancel := context.WithTimeout(life, leftPatience)
	defer cancel()
	if s.awaitExchanges(ctx) == nil || life.Err() != nil || removed() {
		return true
	}
	n := s.b.cluster
	if n == nil {
		return true // the journal stores the other members' messages before it deletes the session
	}
	s.mu.Lock()
	lent := s.core.Lent()
	s.mu.Unlock()
	// The unanswered messages of the client itself do not delay its next session any longer.
	return lent == 0 && s.clientHasReturned()
}

// isEnding reports whether the session has ended, and this node still has to keep it in the store.
// The caller holds s.mu.
func (s *session) isEnding() bool { return s.phase == phaseOver && s.durable && !s.isOutdated() }

// clientHasReturned reports whether the client has sent a CONNECT since its session ended. It is
// called only in a cluster.
func (s *session) clientHasReturned() bool {
	s.mu.Lock()
	epoch := s.epoch
	s.mu.Unlock()
	return s.b.cluster.outclaimed(s.clientID, epoch)
}

// giveAgain repeats the handing on of an entry of an ended session. While the queues of all other
// members are full, the entry waits for room, but only until its client returns: that client may be
// the one that would work for the group. The entry is then dropped as a new message would be.
func (s *session) giveAgain(e *core.Entry, removed func() bool) {
	n := s.b.cluster
	if !s.clientHasReturned() || n.isSurplus(e) {
		s.give([]core.Entry{*e}, removed)
		return
	}
	sc := s.b.scratch()
	defer sc.release()
	s.b.prepareHandOn(sc, e, s.b.originToSend(e))
	sc.r.mayDrop = true
	n.handingOn.add()
	s.b.routeHandOn(sc, e.Share, func(given bool, code packets.ReasonCode) {
		s.handedOn(e, given, code, removed)
		n.handingOn.done()
	})
}

// lendLeft lends the entries of a session that ends which other members of shared groups may get,
// and reports the others as dropped. QoS 2 messages that may have been sent to the client must not
// go to another member [MQTT-4.8.2-5]. The caller holds s.mu.
func (s *session) lendLeft() []core.Entry {
	goesOn := func(e *core.Entry) bool { return e.Share != "" && shareable(e) }
	s.core.Entries(func(e *core.Entry) {
		if !goesOn(e) {
			s.b.Drop(DroppedEvent{
				ClientID: s.clientID, TopicName: e.Msg.TopicName, QoS: e.QoS,
				Reason: DropSessionEnded,
			})
		}
	})
	if !s.handsOn() {
		return nil
	}
	return s.core.Lend(goesOn)
}
