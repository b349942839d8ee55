package engine

import (
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/ownqueue"
	"github.com/shoalmq/shoal/internal/broker/phase"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/broker/rights"
	"github.com/shoalmq/shoal/internal/broker/takeover"
	"github.com/shoalmq/shoal/internal/broker/view"
	"github.com/shoalmq/shoal/internal/state/cursor"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/spool"
	"github.com/shoalmq/shoal/packets"
)

// Session is a client's session on this node while it is live: the protocol state (core), and what
// the broker knows about it. session_sleep.go says how it becomes a record.
//
// With more than 632 bytes, each session would take 64 more, in the allocator's next size class.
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
	expiry   uint32 // guarded by mu
	// term is the term of this node in which it got the session; see IsOutdated.
	term    atomic.Uint64
	created int64                            // when this node got the session, in Unix nanoseconds
	history atomic.Pointer[view.LiveHistory] // nil until something has gone wrong
	// own is nil for the session of a client. The pointer never changes.
	own *ownQueue
	// failovers is set before other goroutines know the session; see node/failover.go.
	failovers reroute.History

	mu      sync.Mutex // taken before Conn.mu; never held across I/O or user code
	phase   phase.Phase
	durable bool // the journal stores the session; see setDurable
	began   view.BeginCause
	// These are set while the session waits for letSessionsSleep, and for checkAbsent.
	sleepDue, checkDue bool
	// rightsStamp says when the subscriptions were checked, and is 0 if they were not.
	rightsStamp   rights.Stamp
	conn          *Conn                // nil while the client is disconnected
	lastBroadcast uint64               // its position, while inAbsent is set
	unread        *UnreadSession       // nil unless the queue is only in the store of the cluster
	extras        *sessionExtras       // nil while none of them is set
	restrictions  *rights.Restrictions // nil if the client may read all topics of subs
	limits        *limits.Active       // for the client that connected last
	charge        quota.Charge
	subs          subscriptionSet
	will          *Will
	expiresAt     int64       // its time in Sessions.timers, or 0
	replays       *replayLine // retained messages that are still to be sent, or nil

	queue   core.Session
	shares  int32 // number of shared subscriptions
	storing bool  // QoS 2 messages are sent only when they are stored
	resumed bool  // the last CONNACK had Session Present
	// hasPosition is set while the store has a lastBroadcast. hasTaken is set if the store may lack
	// entries for broadcasts that it has.
	hasPosition, hasTaken bool
	paging                *paging        // nil until the queue is paged
	sums                  *spool.Summary // nil until a single broker needs it
	// changes belongs to the store, which records there what it has not stored yet; nil if there is
	// nothing.
	changes any
	// fence guards this node's writes of the session to a store that all nodes share. See
	// store_shared.go.
	fence kv.Fence
	// cleared is created when the session ends here, and closed when its subscriptions have been
	// removed from the index.
	cleared chan struct{}
	creator compactCreator
	epoch   uint64 // of the last claim of the ClientID, in a cluster
	// servedEpoch is the epoch of the last claim for which this node served the session. It is 0 if
	// the node has restored the session and no client has resumed it since.
	servedEpoch    uint64
	disconnectedAt int64      // in Unix nanoseconds; 0 if no client has left it yet
	oldConn        *Conn      // the previous connection, until it has stopped
	lastConn       *endedConn // nil until a connection to this node has ended
	// lastTransferred is the number of the last entry that came with the session from its previous
	// owner node, and that all nodes know.
	lastTransferred uint64
}

func (s *Session) initQueue() { s.queue = *core.New(&s.limits.Core, (*SessionLog)(s), &s.b.rings) }

// queueSize returns the size of the queue. The caller holds s.mu.
func (s *Session) queueSize() quota.Size {
	return quota.Size{Len: s.queue.Len(), Bytes: s.queue.Bytes()}
}

// sessionExtras are needed only around a move, a failover or a change of rights, or for a slow
// member of groups or a protected client. They are guarded by Session.mu.
type sessionExtras struct {
	PhaseData
	offered *takeover.Offer   // nil if no other node has asked for the session
	move    *takeover.Arrival // nil unless it brings the session here; see store_shared.go
	// quiescent is closed when all QoS 2 messages from the client have been delivered to their
	// recipients. It is nil if nobody waits for that.
	quiescent chan struct{}
	seen      *reroute.Seen // nil unless copies may arrive that were on their way to a failed node
	// firstUnchecked is the first entry that was taken while the rights were outdated, or 0.
	firstUnchecked uint64
	room           syncx.Broadcast     // wakes SendDirect and the StreamReaders
	readers        []*Subscription     // those with a cursor, while the client is connected
	prepared       *cursor.Cursor      // see PrepareCursor
	stallWatch     *stallWatch         // nil unless a member of groups has a backlog
	protected      *ownqueue.Protected // nil unless the client's full queue refuses publishers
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
func (s *Session) Queue() *core.Session { return &s.queue }

// Phase returns the phase. The caller holds the session's lock.
func (s *Session) Phase() phase.Phase { return s.phase }

// Expiry returns the Session Expiry Interval, in seconds.
func (s *Session) Expiry() uint32 { return s.expiry }

// Epoch returns the epoch of the client's last claim. The caller holds the session's lock.
func (s *Session) Epoch() uint64 { return s.epoch }

// Durable reports whether the session is stored. The caller holds the session's lock.
func (s *Session) Durable() bool { return s.durable }

// Changes returns the argument of SetChanges. The caller holds the session's lock.
func (s *Session) Changes() any { return s.changes }

// FailoverIndex returns the log index of the failover that brought the session here, or 0.
func (s *Session) FailoverIndex() uint64 { return s.failovers.Last() }

// Created returns when this node has got the session, in Unix nanoseconds.
func (s *Session) Created() int64 { return s.created }

// LastTransferred returns the number of the last entry from the previous owner node.
func (s *Session) LastTransferred() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lastTransferred
}

// Fence returns the Fence for writes to a shared store. The caller holds the session's lock.
func (s *Session) Fence() kv.Fence { return s.fence }

func (s *Session) version() packets.Version { return s.queue.Version() }

// takeConn detaches the session's connection and returns it, or nil if there is none. After this,
// the connection neither delivers nor acknowledges messages [MQTT-3.1.4-3]. The caller holds s.mu.
func (s *Session) takeConn() *Conn {
	c := s.conn
	if c != nil {
		c.fenced.Store(uint32(packets.SessionTakenOver))
		s.endQoS0(c)
		s.conn = nil
		s.oldConn = c
		s.pauseReaders()
		s.notifyReplays()
		s.setOnline(false)
		c.leaveRights()
		s.queue.Detach()
		s.disconnectedAt = s.b.Nano()
	}
	return c
}

// setOnline records whether the session has a connection. The caller holds s.mu.
func (s *Session) setOnline(online bool) {
	if s.online.Swap(online) == online {
		return
	}
	s.stalled.Store(false)
	s.updateQueuedBytes() // see queueChanged
	switch {
	case isReserved(s.clientID): // the broker's own sessions are no clients
	case online:
		s.b.counters.Online.Add(1)
		s.b.counters.Clients.Add(1)
	default:
		s.b.counters.Online.Add(-1)
	}
	if !online {
		s.sleepLater()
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
		if cl := s.b.cluster; cl != nil {
			cl.routes.Refresh(sub.filter)
		}
	}
}

func (b *Broker) newSession(id string) *Session {
	s := &Session{b: b, clientID: id, number: b.sessions.numbers.Add(1), limits: b.limits.Load()}
	s.created = b.Nano()
	if isReserved(id) {
		parts := quota.Parts{Accounts: &b.totals.Accounts, HasLimit: b.hasQueueLimit}
		s.own = &ownQueue{Queue: ownqueue.New(id, &b.own.Settings, parts)}
	}
	s.initQueue()
	if b.cluster != nil {
		s.term.Store(b.cluster.Term())
	}
	return s
}

// sendQueued sends the messages that the client may get now. The caller holds s.mu, and flushes
// s.conn afterwards.
func (s *Session) sendQueued(now int64) {
	c := s.conn
	if c == nil || !s.phase.Lives() { // another node sends the rest
		return
	}
	if (s.queue.Len() > 0 || s.hasWaitingQoS0(c)) && !c.isAuthorized(now) {
		c.checkLater()
		return
	}
	s.send(c, now)
	s.notifyReplays()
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
	s.page(now)
	s.acquireLocks()
	s.interceptLater(c)
}

// detach separates the session from a connection that has ended. If that cancels a will, it returns
// the result of Will.cancelByClient.
func (c *Conn) detach() (cancelled <-chan struct{}) {
	s := c.s
	s.mu.Lock()
	if s.conn != c {
		s.mu.Unlock()
		return nil // the client connected again, and closeConn has done the rest
	}
	now := s.b.Nano()
	s.endQoS0(c)
	s.conn = nil
	s.pauseReaders()
	s.notifyReplays()
	s.setOnline(false)
	c.leaveRights()
	s.queue.Detach()
	s.disconnectedAt = now
	if s.will != nil && (!c.will || c.suppressesWill()) {
		// the client sent DISCONNECT [MQTT-3.14.4-3], or has reconnected
		cancelled = s.will.cancelByClient()
		s.will = nil
	}
	over := s.expiry == 0
	if !over {
		s.startExpiry(time.Duration(s.expiry) * time.Second)
		s.page(now)
	}
	if !over || s.durable {
		s.LogMeta() // so that a successor knows that nothing more was sent
	}
	w := s.will
	cleanUp := func() {}
	if over {
		cleanUp = s.markEnded()
	}
	s.mu.Unlock()

	if !over {
		s.redeliverGroups()
	}
	if w != nil {
		w.ConnectionEnded(over)
	}
	cleanUp()
	return cancelled
}
