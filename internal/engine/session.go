package engine

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

var errGone = errors.New("shoal: connection ended")

// session is a client's session on this node: the protocol state (core), and what the broker
// knows about it.
type session struct {
	b        *Broker
	clientID string
	number   uint64 // in the order of creation
	// online is set while the session has a connection. It can be read without s.mu, to choose a
	// member of a shared group.
	online atomic.Bool
	// several is set while the session has more than one subscription, so that one message can
	// match several of them.
	several atomic.Bool
	// membership is that of the node to which the session belongs; see givenup.go.
	membership atomic.Uint64

	mu    sync.Mutex // taken before conn.mu; never held across I/O or user code
	core  *core.Session
	phase phase
	phaseData
	conn *conn // nil while the client is disconnected
	// cleared is created when the session ends here, and closed when its subscriptions have been
	// removed from the index.
	cleared chan struct{}
	expiry  uint32
	creator fsm.Creator
	epoch   uint64 // of the last claim of the ClientID, in a cluster
	// held is the epoch of the last claim for which this node served the session. It is 0 if the
	// node has inherited the session and no client has resumed it since.
	held    uint64
	durable bool // the journal stores the session; see setDurable
	storing bool // QoS 2 messages are sent only when they are stored
	away    time.Time
	subs    map[string]*subscription
	will    *will
	timer   *time.Timer

	offered *offering // nil if no other node has asked for the session
	// repetitions are the IDs of messages that were dropped since then because the session
	// already had them.
	repetitions []msgID
	leaving     *conn // the previous connection, until it has stopped
	// exchanged is closed when all QoS 2 messages from the client have been delivered to their
	// recipients. It is nil if nobody waits for that.
	exchanged chan struct{}
	shares    int // number of shared subscriptions
	// changes belongs to the store, which records there what it has not stored yet; nil if there is
	// nothing.
	changes any
	// adopted is the log index at which this node inherited the session from a lost node, 0 if it
	// did not; see adoption.go.
	adopted uint64
	// adoptedEarlier are the log indexes at which nodes that were lost later had inherited the
	// session, in order.
	adoptedEarlier []uint64
	// had holds the IDs of the messages that the session had when it was adopted. It is kept
	// until hadUntil, since copies that were on their way to the lost node may still arrive.
	had      map[msgID]struct{}
	hadUntil int64 // Unix nanoseconds
	// upTo is kept for the same time. It says, for each stream, which message was the last one
	// that the lost node had handled; see hadUpTo.
	upTo map[stream]uint64
	// brought is the number of the last entry that came with the session from its previous home,
	// and that all nodes know.
	brought uint64
	// fence guards this node's writes of the session to a store that all nodes share. move is the
	// move that brings the session here. See commonmove.go.
	fence   Fence
	move    *move
	replays *replays // retained messages that are still to be sent; nil if there are none
	charge  charge
	limits  *limitsInForce // for the client that connected last
}

// letGo detaches the session's connection and returns it, or nil if there is none. After this,
// the connection neither delivers nor acknowledges messages [MQTT-3.1.4-3].
func (s *session) letGo() *conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.takeConn()
}

// takeConn is letGo for a caller that holds s.mu.
func (s *session) takeConn() *conn {
	c := s.conn
	if c != nil {
		c.fenced.Store(uint32(packets.SessionTakenOver))
		s.conn, s.leaving = nil, c
		s.stirReplays()
		s.setOnline(false)
		s.core.Detach()
		s.away = s.b.now()
	}
	return c
}

// setOnline records whether the session has a connection. The caller holds s.mu.
func (s *session) setOnline(online bool) {
	if s.online.Swap(online) == online {
		return
	}
	if online {
		s.b.metrics.online.Add(1)
		if !isOwn(s.clientID) {
			s.b.metrics.clients.Add(1)
		}
	} else {
		s.b.metrics.online.Add(-1)
	}
	if s.shares == 0 {
		return
	}
	for _, sub := range s.subs {
		if sub.shared {
			s.b.refreshMember(sub)
		}
	}
}

// refreshGroups tells the other nodes that a member of shared groups has connected or
// disconnected.
func (s *session) refreshGroups() {
	if s.b.cluster == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.shares == 0 {
		return
	}
	for _, sub := range s.subs {
		if sub.shared {
			s.b.cluster.routes.refresh(sub.filter)
		}
	}
}

func (b *Broker) newSession(id string) *session {
	limits := b.limits.Load()
	s := &session{b: b, clientID: id, number: b.sessions.numbers.Add(1), limits: limits}
	s.core = core.New(&limits.core, (*sessionLog)(s), &b.rings)
	if b.cluster != nil {
		s.membership.Store(b.cluster.term())
	}
	return s
}

// pump sends the messages that the client may get now. The caller holds s.mu, and flushes s.conn
// afterwards.
func (s *session) pump(now int64) {
	c := s.conn
	if c == nil || !s.phase.lives() { // another node sends the rest
		return
	}
	if (s.core.Len() > 0 || len(c.clearance.aside) > 0) && !c.hasRights(now) {
		c.checkLater()
		return
	}
	s.send(c, now)
	s.stirReplays()
}

// send is pump without the check of the client's rights. The caller holds s.mu.
func (s *session) send(c *conn, now int64) {
	c.mu.Lock()
	if c.broken == nil {
		s.core.Pump(&c.out, now)
		s.awaitKept()
		c.stalled = c.out.Len() >= s.limits.OutboxBytes
	}
	c.mu.Unlock()
	s.bid()
	s.askLater(c)
}

// detach separates the session from a connection that has ended. If that makes a will void, it
// returns the result of will.void.
func (c *conn) detach() (voided <-chan struct{}) {
	s := c.s
	s.mu.Lock()
	if s.conn != c {
		s.mu.Unlock()
		return nil // the client connected again, and evictConn has done the rest
	}
	now := s.b.now()
	s.conn = nil
	s.stirReplays()
	s.setOnline(false)
	s.core.Detach()
	s.away = now
	if s.will != nil && (!c.will || c.keepsQuiet()) {
		voided = s.will.void() // the client sent DISCONNECT [MQTT-3.14.4-3], or has reconnected
		s.will = nil
	}
	over := s.expiry == 0
	if !over {
		s.startExpiry(time.Duration(s.expiry) * time.Second)
	}
	if !over || s.durable {
		s.logMeta() // so that an heir knows that nothing more was sent to the client
	}
	w := s.will
	cleanUp := func() {}
	if over {
		cleanUp = s.markEnded()
	}
	s.mu.Unlock()

	if !over {
		s.refreshGroups()
		s.redispatch()
	}
	if w != nil {
		w.connectionEnded(over)
	}
	cleanUp()
	return voided
}

// startExpiry ends the session after d, unless the client connects before. The caller holds s.mu.
func (s *session) startExpiry(d time.Duration) {
	s.stopExpiry()
	if s.expiry == neverExpires {
		return
	}
	var t *time.Timer
	t = time.AfterFunc(d, func() {
		s.mu.Lock()
		if s.timer != t || s.conn != nil || s.cleared != nil {
			s.mu.Unlock()
			return
		}
		// the clock was not yet known to be right when the timer was set
		if left := s.left(); left > 0 {
			s.startExpiry(left)
			s.mu.Unlock()
			return
		}
		if s.phase == phaseDeparting {
			// If the move to the other node fails, the next CONNECT still finds the session here.
			if !s.travels() {
				s.enter(phaseHome)
			}
			s.startExpiry(moveTimeout)
			s.mu.Unlock()
			return
		}
		w := s.will
		cleanUp := s.markEnded()
		s.mu.Unlock()
		s.b.metrics.expired.Add(1)
		if w != nil {
			w.connectionEnded(true)
		}
		cleanUp()
	})
	s.timer = t
}

// left returns how much remains of the Session Expiry Interval. The caller holds s.mu.
func (s *session) left() time.Duration {
	if !s.b.timely() {
		return untimely
	}
	// The clock of the node that set s.away may be slightly ahead.
	return time.Duration(s.expiry)*time.Second - max(0, s.b.now().Sub(s.away))
}

// moveTimeout is how long a session stays that expires while it is being moved.
const moveTimeout = 30 * time.Second

// awaitConnect keeps the session until a connection that is being set up is attached. That may take
// longer than the Session Expiry Interval, for example because another node does not answer. If the
// CONNECT fails, the session expires. The caller holds s.mu.
func (s *session) awaitConnect() {
	s.startExpiry(max(moveTimeout, time.Duration(s.expiry)*time.Second))
}

// outlastClaim keeps the session while its client is connecting, here or to another node. The
// caller holds s.mu.
func (s *session) outlastClaim() {
	if s.conn == nil && s.timer != nil {
		s.startExpiry(max(moveTimeout, s.left()))
	}
}

func (s *session) stopExpiry() {
	if s.timer != nil {
		s.timer.Stop()
		s.timer = nil
	}
}

// end ends the session and deletes its state [MQTT-4.1.0-2]. It may be called twice.
func (s *session) end() {
	s.mu.Lock()
	cleanUp := s.markEnded()
	s.mu.Unlock()
	cleanUp()
}

// markEnded ends the session, so that no client can resume it. The caller holds s.mu, and calls
// cleanUp after it has released the lock.
func (s *session) markEnded() (cleanUp func()) {
	if s.cleared != nil {
		return func() {}
	}
	moved := !s.enter(phaseOver) // another node has the session
	s.cleared = make(chan struct{})
	s.endNumbers()
	s.discharge()
	s.stopExpiry()
	subs := slices.Collect(maps.Values(s.subs))
	var left []core.Entry
	if !moved {
		left = s.lendLeft()
	}
	held, removed, stored := s.held, s.b.nodeRemoved(), s.durable
	moved = moved || (stored && (removed() || s.isOutdated())) // the heir hands the messages on
	settled := moved || s.isSettled()
	forget := func() {
		if s.durable && !moved {
			s.b.journal.forget(s)
		}
		s.durable = false
	}
	if settled {
		forget()
	}
	return func() {
		for _, sub := range subs {
			s.b.removeSubscription(sub)
		}
		if settled {
			s.clear(held, stored, moved)
			return
		}
		s.giveLeft(left, removed, func() {
			// The store keeps the session until now: if this node is lost or stops before, its heir
			// hands its messages on. The heir may be this node, when it has joined again.
			moved = removed() || s.b.cluster != nil && s.b.cluster.life.Err() != nil
			s.mu.Lock()
			forget()
			s.mu.Unlock()
			s.clear(held, stored, moved)
		})
	}
}

// clear is the last step of the end of a session. held is session.held. stored reports whether the
// journal had the session, and moved whether another node has it.
func (s *session) clear(held uint64, stored, moved bool) {
	if stored {
		s.b.journal.awaitForgotten(s.b.life)
	}
	s.b.sessions.remove(s)
	close(s.cleared)
	if moved {
		return
	}
	if s.b.cluster != nil {
		s.proposeEnd(held)
	}
	if isOwn(s.clientID) {
		return
	}
	for _, observe := range s.b.hooks.SessionEnded {
		s.b.Guard(func() { observe(s.clientID) })
	}
}

func (s *session) version() packets.Version { return s.core.Version() }
