package engine

import (
	"cmp"
	"context"
	"crypto/tls"
	"math"
	"net"
	"net/netip"
	"time"

	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// This file describes sessions for package inspect. Each description holds the session's lock for a
// short time, and changes nothing.

// FiltersFrom calls fn for the filters that are not less than first, in that order and with the
// number of their subscriptions on this node, until it returns false.
func (b *Broker) FiltersFrom(first string, fn func(filter string, count int) bool) {
	for {
		filter, absent := b.sessions.absent.NextFilter(first)
		live := b.filters.Next(first)
		if live.N > 0 && (absent == 0 || live.Name < filter) {
			filter, absent = live.Name, 0
		}
		if live.Name != filter {
			live.N = 0
		}
		if live.N+absent == 0 || !fn(filter, live.N+absent) {
			return
		}
		first = filter + "\x01" // no filter has a zero byte
	}
}

// endedConn is what a session remembers of its last connection.
type endedConn struct {
	monitor.ConnFacts
	principal *access.Principal // nil unless there is an Authorizer
	// findAs is the StoredName of a findable principal. It replaces the principal when the session
	// starts to hibernate.
	findAs *string
}

// facts may be called on any goroutine after the connection was attached to its session.
func (c *Conn) facts() monitor.ConnFacts {
	return monitor.ConnFacts{
		User: c.who.Load().principal.Name, Listener: *c.listener, Mount: c.mount, Remote: c.remote,
		Started: c.started.UnixNano(), Version: c.version, CleanStart: c.cleanStart,
		KeepAlive: uint16(c.keepAlive * 2 / 3 / time.Second), Counts: c.traffic.Counts(),
	}
}

// connFacts describes the present or the last connection. Without one, it has only the user, if
// that is known. The caller holds s.mu.
func (s *Session) connFacts() monitor.ConnFacts {
	switch {
	case s.conn != nil:
		return s.conn.facts()
	case s.lastConn != nil:
		return s.lastConn.ConnFacts
	}
	return monitor.ConnFacts{User: access.StoredPrincipal(s.creator.get().Name).Name}
}

// state returns monitor.Connected or monitor.Disconnected.
func (s *Session) state() string {
	if s.online.Load() {
		return monitor.Connected
	}
	return monitor.Disconnected
}

// Summary describes the session, and returns the IP address of its client. ok is false if the
// session has ended or is on another node.
func (s *Session) Summary() (c monitor.Client, ip netip.Addr, ok bool) {
	s.lock()
	c, remote := s.summary()
	ok = s.exists()
	s.unlock()
	if remote != nil { // its methods may be user code
		c.Address = remote.String()
		ip = ipnet.Of(remote)
	}
	return c, ip, ok
}

// Summaries calls fn with the result of Summary for the sessions of From, until it returns false.
// It reads only as much of a hibernating session as that needs. fn may change c, but not keep it.
func (r *Sessions) Summaries(first string,
	fn func(c *monitor.Client, ip netip.Addr, ok bool) bool,
) {
	var c monitor.Client
	sleeping := r.b.blankSession()
	for id := range r.records.From(first) {
		s, record := r.find(id)
		var head recordHead
		if record != "" {
			s = sleeping
			head = r.b.readInto(s, id, record, true)
			r.mu.RLock()
			r.references[id].describe(s)
			r.mu.RUnlock()
		}
		if s == nil {
			continue
		}
		summary, ip, ok := s.Summary()
		c = summary
		c.Subscriptions = max(c.Subscriptions, head.subs)
		if !fn(&c, ip, ok) {
			return
		}
	}
}

// summary is Summary without the address. The caller holds s.mu.
func (s *Session) summary() (monitor.Client, net.Addr) {
	f := s.connFacts()
	inFlight := s.queue.InFlight()
	missed := s.missedSize()
	c := f.Client()
	c.ClientID, c.Node, c.State = s.clientID, s.b.NodeName(), s.state()
	c.Program, c.SessionExpiryInterval = naming.IsReserved(s.clientID), s.expiry
	c.Subscriptions, c.Dropped = s.subs.Len(), s.history.Load().TotalDropped()
	c.Queued, c.InFlight = s.queue.Len()-inFlight+missed.Len, inFlight
	c.QueuedBytes = s.queue.Bytes() + missed.Bytes
	if s.conn == nil {
		c.DisconnectedAt = s.b.clock.Show(s.disconnectedAt)
	}
	return c, f.Remote
}

// detail is monitor.ClientDetail without the address and the will. The caller holds s.mu.
func (s *Session) detail() (monitor.ClientDetail, net.Addr) {
	d := monitor.ClientDetail{
		Tenant: s.tenant(), QueueLimit: s.shownQueueLimit().Len,
		QueueBytesLimit: s.shownQueueLimit().Bytes,
	}
	var remote net.Addr
	d.Client, remote = s.summary()
	h := s.history.Load()
	d.Drops = h.DropCounts()
	d.Refused = s.refusals()
	d.OldestAge = s.oldestAge()
	if s.conn != nil {
		d.Connection = s.conn.describe()
	} else {
		d.DisconnectReason = s.connFacts().EndedBecause
		if s.expiry != NeverExpires {
			d.ExpiresAt = d.DisconnectedAt.Add(time.Duration(s.expiry) * time.Second)
		}
	}
	return d, remote
}

// oldestAge returns how long the oldest message has waited. The caller holds s.mu.
func (s *Session) oldestAge() (age time.Duration) {
	if paged := s.queue.Paged(); paged != nil {
		age, _ = monitor.Age(paged.ArrivedAt, &s.b.clock, s.created)
	}
	s.queue.EntriesAfter(0, func(e *core.Entry) bool {
		age = max(age, monitor.QueuedMessageOf(e, &s.b.clock, s.created, false).Age)
		return false
	})
	if missed := s.waitingInList(); len(missed) > 0 {
		age = max(age, monitor.QueuedMessageOf(&missed[0], &s.b.clock, s.created, false).Age)
	}
	return age
}

// describe is called with the session's lock held.
func (c *Conn) describe() *monitor.Connection {
	conn := c.s.queue.Conn()
	d := c.traffic.Connection(c.started)
	d.TLS, d.MountPoint = c.isTLS, c.mount
	d.ReceiveMaximum, d.MaximumPacketSize = int(conn.ReceiveMaximum), conn.MaximumPacketSize
	c.mu.Lock()
	defer c.mu.Unlock()
	d.OutboxBytes = c.unsentBytes()
	return d
}

// hasTLS reports whether a connection is encrypted. It may call user code.
func hasTLS(nc net.Conn) bool {
	switch t := nc.(type) {
	case interface{ ConnectionState() tls.ConnectionState }:
		return true
	case interface{ ConnectionState() *tls.ConnectionState }:
		return t.ConnectionState() != nil
	}
	return false
}

// describe returns nil unless the will may still be published. w may be nil.
func (w *Will) describe(payloads bool) (*monitor.MessageInfo, time.Duration) {
	if w == nil {
		return nil, 0
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.done {
		return nil, 0
	}
	m := &w.message
	return new(monitor.MessageInfoOf(&core.Message{
		TopicName: m.TopicName, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain,
		Publisher: w.client.ClientID, User: m.User,
		Properties: core.ForwardedProperties(&m.Properties),
	}, &w.b.clock, payloads)), w.delay
}

// DescribeRetained describes a retained message.
func (b *Broker) DescribeRetained(m *core.Message, payloads bool) monitor.MessageInfo {
	since := b.began.UnixNano()
	if b.cluster != nil {
		since = b.cluster.seen.JoinedAt()
	}
	return monitor.RetainedInfoOf(m, &b.clock, since, payloads)
}

// MessagesAfter calls fn for the messages of the session whose numbers are greater than seq, in
// order, until it returns false. Its broadcasts come last, with the numbers that they would get. fn
// is called with the session's lock held.
func (s *Session) MessagesAfter(ctx context.Context, seq uint64, payloads bool,
	fn func(seq uint64, m monitor.QueuedMessage) bool,
) error {
	wantsMore := true
	give := func(e *core.Entry) bool {
		seq = e.Seq
		wantsMore = fn(e.Seq, monitor.QueuedMessageOf(e, &s.b.clock, s.created, payloads))
		return wantsMore
	}
	if err := s.eachEntry(ctx, seq, give); err != nil || !wantsMore {
		return err
	}
	s.Visit(func() {
		for _, e := range s.waitingInList() {
			if e.Seq > seq && !give(&e) {
				return
			}
		}
	})
	return nil
}

// Subscriptions describes the subscriptions that keep selects, sorted by filter. keep gets the
// filter with and without "$share/name/", and is called with the session's lock held. There are
// none if the session has ended or is on another node.
func (s *Session) Subscriptions(keep func(filter, match string) bool,
) []monitor.ClientSubscription {
	return s.SubscriptionsAfter("", math.MaxInt, keep)
}

func (sub *Subscription) describe() monitor.ClientSubscription {
	d := monitor.ClientSubscription{
		ClientID: sub.s.clientID, Node: sub.s.b.NodeName(), State: sub.s.state(),
		TopicFilter: sub.filter, QoS: sub.qos, NoLocal: sub.noLocal,
		RetainAsPublished: sub.retainAsPublished, RetainHandling: sub.retainHandling,
		Suspended: sub.s.restrictions.Suspends(sub.filter),
	}
	if ids := core.Identifiers(sub.ids()); len(ids) > 0 {
		d.Identifier = ids[0]
	}
	return d
}

// Backlogs has the messages that members of several groups have in memory, by group. A page of
// groups keeps it between its calls of EachMember, which then passes over each queue only once.
type Backlogs struct {
	First, Last string // no other groups than those between these names are counted
	bySession   map[*Session]map[string]core.Size
}

// of returns the messages in memory that a session has for a group. The caller holds s.mu.
func (known *Backlogs) of(s *Session, group string) core.Size {
	if byGroup := known.bySession[s]; byGroup != nil {
		return byGroup[group]
	}
	byGroup := make(map[string]core.Size)
	s.queue.EachStored(func(e *core.Entry) {
		if known.First <= e.Share && e.Share <= known.Last {
			size := byGroup[e.Share]
			byGroup[e.Share] = core.Size{Len: size.Len + 1, Bytes: size.Bytes + e.Msg.Cost()}
		}
	})
	if s.shares > 1 {
		if known.bySession == nil {
			known.bySession = make(map[*Session]map[string]core.Size)
		}
		known.bySession[s] = byGroup
	}
	return byGroup[group]
}

// EachMember calls fn for each member of a group on this node, with the size of its backlog.
func (b *Broker) EachMember(group string, known *Backlogs,
	fn func(m monitor.GroupMember, backlogBytes int),
) {
	g := b.groups.Get(group)
	if g == nil {
		return
	}
	active := b.activeMember(g)
	for _, sub := range g.members.All() {
		m := monitor.GroupMember{
			Node: b.NodeName(), State: monitor.Connected, QoS: sub.qos, Active: sub == active,
		}
		size := 0
		if s := sub.s; s != nil {
			m.ClientID = s.clientID
			m.State = s.state()
			s.Visit(func() {
				if paged := s.queue.Paged(); paged != nil {
					m.Backlog = paged.Groups[g.name].Len
					size = paged.Groups[g.name].Bytes
				}
				inMemory := known.of(s, g.name)
				m.Backlog += inMemory.Len
				size += inMemory.Bytes
			})
		}
		fn(m, size)
	}
}

// NodeFacts is the state of this node, apart from its metrics.
type NodeFacts struct {
	StartedAt    time.Time
	Listeners    []string
	Serving      bool
	Draining     bool
	StoreFailing bool
	Shards       map[string]string // see kv.SharedWriter.ShardProblems
	Disk         membership.Disk   // of a single broker's store
	// Failure says why new clients are refused, by a listener or at a limit; nil if they are not.
	Failure error
}

// NodeFacts returns the state of this node.
func (b *Broker) NodeFacts() NodeFacts {
	f := NodeFacts{Serving: b.Serving(), StoreFailing: b.journal.refuses()}
	if b.cluster != nil {
		f.Shards = b.cluster.sharedWriter.ShardProblems()
	} else if teller, ok := b.cfg.Storage.(kv.DiskTeller); ok {
		total, free := teller.DiskSpace()
		f.Disk = membership.Disk{TotalBytes: uint64(max(total, 0)), FreeBytes: uint64(max(free, 0))}
	}
	f.Failure = cmp.Or(b.listeners.Failure(), b.failedDisk(), b.checkRoom())
	f.StartedAt = time.Now().Round(0).Add(-time.Since(b.began)).Round(time.Millisecond)
	_, f.Draining = b.listeners.Progress()
	f.Listeners = b.listeners.Names()
	return f
}

// Snapshot is a session at one moment, except for its subscriptions and messages. Package inspect
// makes lists, texts and explanations of it.
type Snapshot struct {
	monitor.ClientDetail
	Beginning monitor.Beginning
	Login     Login
	Delivery  Delivery
}

// Snapshot describes the session, and removes no message. payloads includes that of the will.
func (s *Session) Snapshot(payloads bool) Snapshot {
	s.lock()
	now := Snapshot{Beginning: s.beginning(), Login: s.login(), Delivery: s.delivery()}
	var remote net.Addr
	now.ClientDetail, remote = s.detail()
	w := s.will
	s.unlock()
	if remote != nil { // its methods may be user code
		now.Address = remote.String()
	}
	if w == nil {
		w = s.place.replicatedWill()
	}
	now.Will, now.WillDelay = w.describe(payloads)
	return now
}

// Delivery has what decides the fate of the next message for a session.
type Delivery struct {
	Conn     core.Conn // the present or the last one
	Queue    core.Fill
	Listed   int       // the bytes of Queue that came from the list of broadcasts
	Missed   core.Size // the broadcasts that wait in the list
	WhenFull limits.QueuePolicy
	// Charge is a copy, or nil if no limit that queues share keeps a message out.
	Charge *limits.Charge

	IsProtected bool // the queue drops nothing at its limits
	Refuses     bool // the queue is full, and refuses publishers; see Session.ReviewRoom
	WindowFull  bool // no further message may be in flight
	OutboxFull  bool // for QoS 0
	BacklogFull bool // and a message would add to it
	StoreFails  bool // and the session would have to store a message
	Intercepted bool // there is a DeliverInterceptor
	UpgradesQoS bool // see Compatibility
}

// delivery is called with s.mu held.
func (s *Session) delivery() Delivery {
	b := s.b
	d := Delivery{
		Conn: s.queue.Conn(), Queue: s.queue.Fill(b.Nano()), Listed: s.queue.ListedBytes(),
		Missed: s.missedSize(), WhenFull: s.limits.WhenFull,
		IsProtected: s.isProtected(), Refuses: s.isRefusing(),
		Intercepted: b.hooks.InterceptDeliver != nil, UpgradesQoS: b.cfg.Compatibility.UpgradeQoS,
	}
	if !s.keepsUp() {
		d.Charge = new(s.charge)
	}
	if c := s.conn; c != nil {
		d.WindowFull = s.queue.InFlight() > 0 && !s.queue.HasRoom(b.Nano())
		c.mu.Lock()
		d.OutboxFull = c.unsentBytes() >= s.limits.QoS0Bytes || c.qos0.IsOverloaded()
		c.mu.Unlock()
	}
	if s.isPersistent() {
		d.BacklogFull = (s.conn == nil || s.queue.Paged() != nil) && b.backlog.IsReached()
		d.StoreFails = b.isStoreFailing(s.clientID)
	}
	return d
}

// Login is what a session knows of its client's login.
type Login struct {
	ClientID, Mount, User string
	// Principal is that of the present or the last connection, or nil.
	Principal *access.Principal
	Realm     *access.Realm // of the session's creator
	// Named has only the name by which the Authenticator may find the user. It may be nil.
	Named *access.Principal
	// IsKnown is set if the session has had a connection to this process, or knows its creator.
	IsKnown  bool
	HasLogin bool // see Session.hasLogin
	IsAbsent bool
}

// login is called with s.mu held.
func (s *Session) login() Login {
	f, creator := s.connFacts(), s.creator.get()
	l := Login{
		ClientID: s.clientID, Mount: f.Mount, User: f.User, Principal: s.lastPrincipal(),
		Realm: access.StoredPrincipal(creator.Name).Realm, HasLogin: s.hasLogin(),
		IsKnown: s.conn != nil || s.lastConn != nil || creator.Known, IsAbsent: s.conn == nil,
	}
	if name, isKnown := s.nameToFind(); isKnown {
		l.Named = access.StoredPrincipal(name)
	}
	return l
}
