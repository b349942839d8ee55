package engine

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"math"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/internal/broker/view"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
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

// connTraffic counts the packets of one connection.
type connTraffic struct {
	in, out  packetCounts
	lastRead atomic.Int64 // Unix nanoseconds
}

// packetCounts has one writer at a time.
type packetCounts struct{ packets, bytes, publishes atomic.Uint64 }

func (p *packetCounts) add(t *outbox.Traffic) {
	p.packets.Add(uint64(t.Packets))
	p.bytes.Add(uint64(t.Bytes))
	if t.PublishPackets > 0 {
		p.publishes.Add(uint64(t.PublishPackets))
	}
}

// received counts the packets that the connection's goroutine has read at a time.
func (t *connTraffic) received(read *outbox.Traffic, at time.Time) {
	if read.Packets > 0 {
		t.in.add(read)
		t.lastRead.Store(at.UnixNano())
	}
}

// connFacts is what a session tells about its present connection, and remembers of its last one.
type connFacts struct {
	user, listener, mount                        string
	remote                                       net.Addr
	started                                      int64 // Unix nanoseconds
	bytesIn, bytesOut, publishesIn, publishesOut uint64
	endedBecause                                 string

	principal *Principal // nil unless there is an Authorizer; set when the connection has ended
	// findAs is the storedName of a findable principal. It replaces the principal when the session
	// falls asleep.
	findAs     *string
	keepAlive  uint16
	version    packets.Version
	cleanStart bool
}

// facts may be called on any goroutine after the connection was attached to its session.
func (c *Conn) facts() connFacts {
	t := &c.traffic
	return connFacts{
		user: c.who.Load().principal.Name, listener: *c.listener,
		mount: c.mount, remote: c.remote,
		started: c.started.UnixNano(), version: c.version, cleanStart: c.cleanStart,
		keepAlive: uint16(c.keepAlive * 2 / 3 / time.Second),
		bytesIn:   t.in.bytes.Load(), bytesOut: t.out.bytes.Load(),
		publishesIn: t.in.publishes.Load(), publishesOut: t.out.publishes.Load(),
	}
}

// connFacts describes the present or the last connection. Without one, it has only the user, if
// that is known. The caller holds s.mu.
func (s *Session) connFacts() connFacts {
	switch {
	case s.conn != nil:
		return s.conn.facts()
	case s.lastConn != nil:
		return *s.lastConn
	}
	return connFacts{user: storedPrincipal(s.creator.get().Name).Name}
}

// state returns view.Connected or view.Disconnected.
func (s *Session) state() string {
	if s.online.Load() {
		return view.Connected
	}
	return view.Disconnected
}

// Summary describes the session, and returns the IP address of its client. ok is false if the
// session has ended or is on another node.
func (s *Session) Summary() (c view.Client, ip netip.Addr, ok bool) {
	s.mu.Lock()
	c, remote := s.summary()
	ok = s.exists()
	s.mu.Unlock()
	if remote != nil { // its methods may be user code
		c.Address = remote.String()
		ip = ipnet.Of(remote)
	}
	return c, ip, ok
}

// summary is Summary without the address. The caller holds s.mu.
func (s *Session) summary() (view.Client, net.Addr) {
	f := s.connFacts()
	inFlight := s.queue.InFlight()
	missed := s.missedSize()
	c := view.Client{
		ClientID: s.clientID, Node: s.b.NodeName(), State: s.state(), User: f.user,
		Program: isReserved(s.clientID), Listener: f.listener, Version: f.version,
		CleanStart: f.cleanStart, KeepAlive: f.keepAlive, ConnectedAt: timeOf(f.started),
		BytesReceived: f.bytesIn, BytesSent: f.bytesOut,
		MessagesReceived: f.publishesIn, MessagesSent: f.publishesOut,
		SessionExpiryInterval: s.expiry, Subscriptions: s.subs.Len(),
		Queued: s.queue.Len() - inFlight + missed.Len, InFlight: inFlight,
		QueuedBytes: s.queue.Bytes() + missed.Bytes, Dropped: s.history.Load().TotalDropped(),
	}
	if s.conn == nil {
		c.DisconnectedAt = s.b.clock.Show(s.disconnectedAt)
	}
	return c, f.remote
}

// timeOf converts Unix nanoseconds, of which 0 means none.
func timeOf(nano int64) time.Time {
	if nano == 0 {
		return time.Time{}
	}
	return time.Unix(0, nano)
}

// Detail describes the session, except for its subscriptions. payloads includes that of the will.
func (s *Session) Detail(payloads bool) view.ClientDetail {
	s.mu.Lock()
	d := view.ClientDetail{
		Tenant: s.tenant(), QueueLimit: s.queueLimit().Len,
		QueueBytesLimit: s.queueLimit().Bytes,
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
		d.DisconnectReason = s.connFacts().endedBecause
		if s.expiry != NeverExpires {
			d.ExpiresAt = d.DisconnectedAt.Add(time.Duration(s.expiry) * time.Second)
		}
	}
	w := s.will
	s.mu.Unlock()
	if remote != nil {
		d.Address = remote.String()
	}
	if w == nil {
		w = s.replicatedWill()
	}
	d.Will, d.WillDelay = w.describe(payloads)
	return d
}

// oldestAge returns how long the oldest message has waited. The caller holds s.mu.
func (s *Session) oldestAge() (age time.Duration) {
	if paged := s.queue.Paged(); paged != nil {
		arrived := cmp.Or(paged.ArrivedAt, s.created+s.b.clock.Correction())
		age = max(0, time.Duration(s.b.clock.Wall()-arrived))
	}
	s.queue.EntriesAfter(0, func(e *core.Entry) bool {
		age = max(age, s.describeEntry(e, false).Age)
		return false
	})
	if missed := s.waitingInList(); len(missed) > 0 {
		age = max(age, s.describeEntry(&missed[0], false).Age)
	}
	return age
}

// describe is called with the session's lock held.
func (c *Conn) describe() *view.Connection {
	conn := c.s.queue.Conn()
	d := &view.Connection{
		MountPoint: c.mount, ReceiveMaximum: int(conn.ReceiveMaximum),
		MaximumPacketSize: conn.MaximumPacketSize, LastReceivedAt: c.started.Round(0),
		PacketsReceived: c.traffic.in.packets.Load(), PacketsSent: c.traffic.out.packets.Load(),
		TLS: c.isTLS,
	}
	if at := c.traffic.lastRead.Load(); at > c.started.UnixNano() {
		d.LastReceivedAt = timeOf(at)
	}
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

// replicatedWill returns the will of a session that has failed over, or nil. Such a will belongs to
// the node, not to the session.
func (s *Session) replicatedWill() *Will {
	if s.b.cluster == nil {
		return nil
	}
	p := s.b.cluster.State().Placement(s.clientID)
	if p == nil || p.Will == nil || p.Successor == "" {
		return nil
	}
	w, _ := s.b.RestoreWill(s.clientID, p.Epoch, p.Will, 0) // nil if it is damaged
	return w
}

// describe returns nil unless the will may still be published. w may be nil.
func (w *Will) describe(payloads bool) (*view.MessageInfo, time.Duration) {
	if w == nil {
		return nil, 0
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.done {
		return nil, 0
	}
	m := &w.message
	return new(w.b.describeMessage(&core.Message{
		TopicName: m.TopicName, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain,
		Publisher: w.client.ClientID, Properties: core.ForwardedProperties(&m.Properties),
	}, payloads)), w.delay
}

// maxDescribedPayload is the most bytes of a payload in a description.
const maxDescribedPayload = 64 << 10

// describeMessage describes a message, except for its age.
func (b *Broker) describeMessage(m *core.Message, payloads bool) view.MessageInfo {
	info := view.MessageInfo{
		TopicName: m.TopicName, QoS: m.QoS, Retain: m.Retain, Publisher: m.Publisher,
		Size: len(m.Payload), ExpiresAt: b.clock.Show(m.Expires),
	}
	if payloads {
		info.Payload = bytes.Clone(m.Payload[:min(len(m.Payload), maxDescribedPayload)])
		if m.Properties != nil {
			info.Properties = core.ForwardedProperties(m.Properties)
		}
	}
	return info
}

// DescribeRetained describes a retained message.
func (b *Broker) DescribeRetained(m *core.Message, payloads bool) view.MessageInfo {
	info := b.describeMessage(m, payloads)
	if m.IsTimed() {
		info.Age = max(0, time.Duration(b.clock.Wall()-m.ArrivedAt()))
		return info
	}
	// Another message has no time of its own if it was restored, from a store or from the log.
	at := int64(m.Retained)
	since := b.began.UnixNano()
	if b.cluster != nil {
		since = b.cluster.seen.JoinedAt()
	}
	info.Age = max(0, time.Duration(b.Nano()-max(at, since)))
	info.AgeIsMinimum = at < since
	return info
}

// describeEntry is called with s.mu held.
func (s *Session) describeEntry(e *core.Entry, payloads bool) view.QueuedMessage {
	m := view.QueuedMessage{
		MessageInfo: s.b.describeMessage(e.Msg, payloads), InFlight: e.State != core.Queued,
		PacketID: e.PacketID, Group: e.Share,
	}
	m.QoS, m.Retain = e.QoS, e.Retain
	at := e.Msg.ArrivedAt()
	m.AgeIsMinimum = at == 0
	if m.AgeIsMinimum {
		at = s.created + s.b.clock.Correction()
	}
	m.Age = max(0, time.Duration(s.b.clock.Wall()-at))
	return m
}

// MessagesAfter calls fn for the messages of the session whose numbers are greater than seq, in
// order, until it returns false. Its broadcasts come last, with the numbers that they would get. fn
// is called with the session's lock held.
func (s *Session) MessagesAfter(ctx context.Context, seq uint64, payloads bool,
	fn func(seq uint64, m view.QueuedMessage) bool,
) error {
	wantsMore := true
	give := func(e *core.Entry) bool {
		seq = e.Seq
		wantsMore = fn(e.Seq, s.describeEntry(e, payloads))
		return wantsMore
	}
	if err := s.eachEntryAfter(ctx, seq, give); err != nil || !wantsMore {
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
) []view.ClientSubscription {
	return s.SubscriptionsAfter("", math.MaxInt, keep)
}

func (sub *Subscription) describe() view.ClientSubscription {
	d := view.ClientSubscription{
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

// EachMember calls fn for each member of a group on this node, with the size of its backlog.
func (b *Broker) EachMember(group string, fn func(m view.GroupMember, backlogBytes int)) {
	g := b.groups.Get(group)
	if g == nil {
		return
	}
	active := b.activeMember(g)
	g.mu.Lock()
	members := slices.Clone(g.members)
	g.mu.Unlock()
	for _, sub := range members {
		m := view.GroupMember{
			Node: b.NodeName(), State: view.Connected, QoS: sub.qos, Active: sub == active,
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
				s.queue.EachStored(func(e *core.Entry) {
					if e.Share == g.name {
						m.Backlog++
						size += e.Msg.Cost()
					}
				})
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
	// Failure says why new clients are refused, by a listener or at a limit; nil if they are not.
	Failure error
}

// NodeFacts returns the state of this node.
func (b *Broker) NodeFacts() NodeFacts {
	f := NodeFacts{Serving: b.serving(), StoreFailing: b.journal.refuses()}
	if b.cluster != nil {
		f.Shards = b.cluster.sharedWriter.ShardProblems()
	}
	f.Failure = b.whyRefusing()
	f.StartedAt = time.Now().Round(0).Add(-time.Since(b.began)).Round(time.Millisecond)
	_, f.Draining = b.listeners.Progress()
	f.Listeners = b.listeners.Names()
	return f
}
