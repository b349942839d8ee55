package engine

import (
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Session is a client's session on this node while it is live: the protocol state (core), and what
// the broker knows about it. session_sleep.go says how it becomes a record.
//
// With one more word, a session and its Place would take 64 more bytes, in the allocator's next
// size class.
//
// It has no goroutine. The reader of its connection, the readers of publishers, timers and the
// requests of other nodes all use it with mu held, which guards the fields below it unless their
// comments say otherwise. mu is taken before Conn.mu and before the lock of sharing.Members.
type Session struct {
	b        *Broker
	clientID string
	number   uint64 // in the order of creation
	// online is set while the session has a connection. It can be read without s.mu, to choose a
	// member of a shared group.
	online atomic.Bool
	// stalled is set while the connected client is passed over in its groups; see group_balance.go.
	stalled atomic.Bool
	// several is set while the session has more than one subscription, so that one message can
	// match several of them.
	several atomic.Bool
	// inAbsent is set while the subscriptions are in Sessions.absent, and changes with mu held.
	inAbsent atomic.Bool
	expiry   uint32                              // guarded by mu
	created  int64                               // when it came to this node, in Unix nanoseconds
	history  atomic.Pointer[monitor.LiveHistory] // nil until something has gone wrong
	// system is nil for the session of a client. The pointer never changes.
	system *SystemQueue
	place  *Place // nil on a single broker; the pointer never changes

	mu      sync.Mutex // see lock and unlock; never held across I/O or user code
	phase   Phase
	durable bool // the journal stores the session; see setDurable
	began   monitor.BeginCause
	// These are set while the session waits for letSessionsSleep, and for checkAbsent.
	sleepDue, checkDue bool
	due                due // the steps for unlock; see session_lock.go
	// rightsStamp says when the subscriptions were checked, and is 0 if they were not.
	rightsStamp   access.Stamp
	conn          *Conn                // nil while the client is disconnected
	lastBroadcast uint64               // its position, while inAbsent is set
	extras        *sessionExtras       // nil while none of them is set
	restrictions  *access.Restrictions // nil if the client may read all topics of subs
	limits        *limits.Active       // for the client that connected last
	charge        limits.Charge
	subs          subscriptionSet
	will          *Will
	expiresAt     int64       // its time in Sessions.timers, or 0
	replays       *replayLine // retained messages that are still to be sent, or nil

	queue   storedQueue
	shares  int32 // number of shared subscriptions
	storing bool  // QoS 2 messages are sent only when they are stored
	resumed bool  // the last CONNACK had Session Present
	// hasPosition is set while the store has a lastBroadcast. hasTaken is set if the store may lack
	// entries for broadcasts that it has.
	hasPosition, hasTaken bool
	// changes belongs to the store, which records there what it has not stored yet; nil if there is
	// nothing.
	changes any
	// cleared is created when the session ends here, and closed when its subscriptions have been
	// removed from the index.
	cleared        chan struct{}
	creator        compactCreator
	disconnectedAt int64      // in Unix nanoseconds; 0 if no client has left it yet
	lastConn       *endedConn // nil until a connection to this node has ended
}

// sessionExtras are needed only around a move, a failover or a change of permissions, or for a slow
// member of groups or a protected client. They are guarded by Session.mu.
type sessionExtras struct {
	transit transit
	oldConn *Conn // a connection that was taken from the session, until it has stopped
	// quiescent is closed when all QoS 2 messages from the client have been delivered to their
	// recipients. It is nil if nobody waits for that.
	quiescent chan struct{}
	// firstUnchecked is the first entry that was taken while the permissions were outdated, or 0.
	firstUnchecked uint64
	room           syncx.Broadcast // wakes SendDirect and the StreamReaders
	readers        []*Subscription // those with a cursor, while the client is connected
	prepared       *core.Cursor    // see PrepareCursor
	stallWatch     *stallWatch     // nil unless a member of groups has a backlog
	// protected is nil unless the client's full queue refuses publishers.
	protected *backpressure.ProtectedLimit
}

// ensureExtras returns the extras for writing.
func (s *Session) ensureExtras() *sessionExtras {
	if s.extras == nil {
		s.extras = new(sessionExtras)
	}
	return s.extras
}

// noSessionExtras is never changed.
var noSessionExtras sessionExtras

// readExtras returns the extras for reading.
func (s *Session) readExtras() *sessionExtras {
	if s.extras == nil {
		return &noSessionExtras
	}
	return s.extras
}

// releaseExtras frees the extras if none of them is set.
func (s *Session) releaseExtras() {
	if s.extras != nil && reflect.ValueOf(s.extras).Elem().IsZero() {
		s.extras = nil
	}
}

// ClientID returns the ClientID.
func (s *Session) ClientID() string { return s.clientID }

// Queue returns the protocol state and the messages. The caller holds the session's lock.
func (s *Session) Queue() *core.Session { return &s.queue.Session }

// Phase returns the phase. The caller holds the session's lock.
func (s *Session) Phase() Phase { return s.phase }

// Expiry returns the Session Expiry Interval, in seconds.
func (s *Session) Expiry() uint32 { return s.expiry }

// Durable reports whether the session is stored. The caller holds the session's lock.
func (s *Session) Durable() bool { return s.durable }

// Changes returns the argument of SetChanges. The caller holds the session's lock.
func (s *Session) Changes() any { return s.changes }

// Created returns when this node has got the session, in Unix nanoseconds.
func (s *Session) Created() int64 { return s.created }

// currentConn returns the connection, or nil. The caller does not hold s.mu.
func (s *Session) currentConn() *Conn {
	s.lock()
	defer s.unlock()
	return s.conn
}

// takeConn detaches the session's connection and returns it, or nil if there is none. After this,
// the connection neither delivers nor acknowledges messages [MQTT-3.1.4-3]. The caller holds s.mu.
func (s *Session) takeConn() *Conn {
	c := s.conn
	if c != nil {
		c.fenced.Store(uint32(packets.SessionTakenOver))
		s.ensureExtras().oldConn = c
		s.unlink(c)
	}
	return c
}

// unlink separates the session from its connection. The caller holds s.mu.
func (s *Session) unlink(c *Conn) {
	s.endQoS0(c)
	s.conn = nil
	s.pauseReaders()
	s.setOnline(false)
	c.leaveRights()
	s.queue.Detach()
	s.disconnectedAt = s.b.Nano()
}

// setOnline records whether the session has a connection. The caller holds s.mu.
func (s *Session) setOnline(online bool) {
	s.mark(connChanged)
	if s.online.Swap(online) == online {
		return
	}
	s.stalled.Store(false)
	switch {
	case s.system != nil: // a system session is no client
	case online:
		s.b.counters.Online.Add(1)
		s.b.counters.Clients.Add(1)
	default:
		s.b.counters.Online.Add(-1)
	}
	s.refreshGroups()
}

// refreshGroups tells the session's groups, on all nodes, whether it is connected and whether it
// has stalled. The caller holds s.mu.
func (s *Session) refreshGroups() {
	if s.shares == 0 {
		return
	}
	for sub := range s.subs.Shared() {
		s.b.refreshMember(sub)
		s.b.cluster.refreshRoute(sub.filter)
	}
}

func (b *Broker) newSession(id string) *Session {
	s := b.blankSession()
	s.clientID, s.number, s.created = id, b.sessions.numbers.Add(1), b.Nano()
	s.limits, s.system = b.limits.Load(), newSystemQueue(s)
	s.initQueue()
	return s
}

// sendQueued sends the messages that the client may get now. It is the step dueSend.
func (s *Session) sendQueued(now int64) {
	c := s.conn
	if c == nil || !s.phase.Lives() { // another node sends the rest
		return
	}
	if s.system != nil && !s.bridge().prepareSend(now) {
		return
	}
	if (s.queue.Len() > 0 || s.hasWaitingQoS0(c)) && !c.isAuthorized(now) {
		c.checkLater()
		return
	}
	s.send(c, now)
}

// send is sendQueued without the check of the client's authorization. The caller holds s.mu.
func (s *Session) send(c *Conn, now int64) {
	c.mu.Lock()
	if !c.broken {
		s.fillOutbox(c, now)
		c.timeSent()
		s.sendWhenStored()
		c.stalled = c.mustQueueQoS0()
	}
	c.mu.Unlock()
	if ids := s.queue.TakeDiscarded(); ids != nil {
		s.b.wg.Go(func() { c.resendPubRels(ids, true) })
	}
	if s.shares > 0 {
		s.watchStall(c, now)
	}
	s.mark(duePage | dueWake)
	if entries := s.queue.NextToLock(); len(entries) > 0 { // only in a cluster
		s.place.acquireLocks(entries)
	}
	s.interceptLater(c)
}

// detach separates the session from a connection that has ended. If that cancels a will, it returns
// the result of Will.cancelByClient.
func (c *Conn) detach() (cancelled <-chan struct{}) {
	s := c.s
	s.lock()
	if s.conn != c {
		s.unlock()
		return nil // the client connected again, and closeConn has done the rest
	}
	s.unlink(c)
	if s.will != nil && (!c.will || c.suppressesWill()) {
		// the client sent DISCONNECT [MQTT-3.14.4-3], or has reconnected
		cancelled = s.will.cancelByClient()
		s.will = nil
	}
	over := s.expiry == 0
	if !over {
		s.startExpiry(time.Duration(s.expiry) * time.Second)
	}
	if !over || s.durable {
		s.LogMeta() // so that a successor knows that nothing more was sent
	}
	w := s.will
	cleanUp := func() {}
	if over {
		cleanUp = s.markEnded()
	}
	s.unlock()

	if !over {
		s.redeliverGroups()
	}
	if w != nil {
		w.ConnectionEnded(over)
	}
	cleanUp()
	return cancelled
}
