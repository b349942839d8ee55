package engine

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Metrics returns the current metrics of this node. It may be called at any time.
func (b *Broker) Metrics() metrics.Snapshot {
	m := b.counters.Snapshot()
	m.Sessions = b.sessions.countClients()
	m.Subscriptions = b.index.Len() + b.sessions.absent.Len()
	m.RetainedMessages = b.retainedStore.Len()
	m.SessionsOffline = max(0, m.Sessions-int(b.counters.Online.Load()))
	m.HeldBack = b.heldBack.Held()
	for _, n := range b.waiting.Counts() {
		m.WaitingPublishers += n
	}
	m.QueuedBytes = b.totals.UsedByAll(limits.QueuedBytes)
	for _, s := range b.system.allProtected() { // these count for no shared limit
		s.Visit(func() { m.QueuedBytes += int64(s.queueSize().Bytes) })
	}
	m.BacklogBytes, m.BacklogLimit = b.backlog.Reported()
	m.RetainedBytes = b.totals.Whole.Used(limits.RetainedBytes)
	m.TableRecords, m.TableBytes = b.tables.Total()
	m.SessionSubscriptions = int(b.totals.Whole.Used(limits.Subscriptions))
	d := b.depths.of(&b.sessions)
	m.QueuedMessages = d.all
	m.QueuedBytes = max(0, m.QueuedBytes-int64(d.deadLetterBytes))
	m.LongestQueue = d.longest
	m.FullestQueue = d.fullest
	m.Refused = b.limits.Refused()
	m.Refused["user_connections"] = b.userLimits.Refused()
	if b.cluster != nil {
		m.ExchangesOpen = b.cluster.State().Delivered.Len()
	}
	m.MemoryUsed, m.MemoryLimit = b.memory.Now()
	return m
}

// queueDepths has the last count of the messages in the queues. Counting visits every session, so a
// count is used again for a hundred times as long as it has taken, if that was noticeable.
type queueDepths struct {
	mu         sync.Mutex
	last       depths
	validUntil time.Time
}

type depths struct {
	all, inFlight, bytes, longest int
	fullest                       float64
	deadLetterBytes               int // these wait for nobody, so the other fields leave them out
}

func (d *depths) add(size, limit core.Size) {
	d.all += size.Len
	d.bytes += size.Bytes
	d.longest = max(d.longest, size.Len)
	d.fullest = max(d.fullest, float64(size.Len)/float64(limit.Len),
		float64(size.Bytes)/float64(limit.Bytes))
}

// queueLimit returns the limits of the queue. The caller holds s.mu.
func (s *Session) queueLimit() core.Size { return s.limits.Core.Most(s.tenant()) }

func (d *queueDepths) of(sessions *Sessions) (now depths) {
	began := time.Now()
	d.mu.Lock()
	if began.Before(d.validUntil) {
		defer d.mu.Unlock()
		return d.last
	}
	d.mu.Unlock()
	for _, s := range sessions.allLive() {
		if s.stream() != nil { // its messages wait for nobody
			continue
		}
		s.Visit(func() {
			if strings.HasPrefix(s.clientID, naming.DeadLettersPrefix) {
				now.deadLetterBytes += s.queueSize().Bytes
				return
			}
			now.inFlight += s.queue.InFlight()
			now.add(core.Size(s.queueSize()), s.queueLimit())
		})
	}
	for _, head := range sessions.sleeping() {
		now.add(head.size, sessions.b.limits.Most(head.limit, head.tenant))
	}
	for _, list := range sessions.b.listQueues() {
		now.all += list.Messages
		now.bytes += int(list.Bytes)
	}
	if sessions.records.Len() > 1000 {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.last = now
		d.validUntil = began.Add(min(100*time.Since(began), 30*time.Second))
	}
	return now
}

// countSubscriptions returns the number of subscriptions on this node, and how many of them are
// shared.
func (b *Broker) countSubscriptions() (all, shared int) {
	b.groups.mu.Lock()
	groups := slices.Collect(maps.Values(b.groups.byName))
	b.groups.mu.Unlock()
	for _, g := range groups {
		shared += g.Count().All
	}
	return max(0, b.index.Len()-len(groups)) + b.sessions.absent.Len() + shared, shared
}

// QueueSize returns the number and the size of the messages in the queue of a client. Both are 0
// if its session is not on this node.
func (b *Broker) QueueSize(clientID string) (messages, bytes int) {
	s := b.sessions.Peek(clientID)
	if s == nil {
		return 0, 0
	}
	s.lock()
	defer s.unlock()
	missed := s.missedSize()
	return s.queue.Len() + missed.Len, s.queue.Bytes() + missed.Bytes
}

// sysSource is the broker as the $SYS tree sees it.
type sysSource Broker

func (s *sysSource) Snapshot() metrics.Snapshot { return (*Broker)(s).Metrics() }

func (s *sysSource) Totals() monitor.SysTotals {
	b := (*Broker)(s)
	d := b.depths.of(&b.sessions)
	all, shared := b.countSubscriptions()
	return monitor.SysTotals{
		Node: b.NodeName(), InFlight: d.inFlight, Queued: d.all, QueuedBytes: d.bytes,
		Subscriptions: all, Shared: shared,
	}
}

func (s *sysSource) Publish(values []monitor.SysValue) {
	b := (*Broker)(s)
	batch := b.NewBatch()
	defer batch.Release()
	for _, v := range values {
		p := packets.Publish{TopicName: v.Topic, Payload: []byte(v.Text), Retain: true}
		batch.routed.begin(&p, "", nil, batch)
		b.routeHere(batch)
	}
}

// timing has the messages of a connection that are being timed. Times are Unix nanoseconds.
type timing struct {
	acks metrics.Sampler // used by the reader only

	// These are guarded by the session's lock. queued is the number of an entry that waits in the
	// queue since queuedAt, or 0.
	deliveries metrics.Sampler
	queued     uint64
	queuedAt   int64

	// outboxAt is when a message arrived that is now in the outbox, or 0. It is guarded by c.mu.
	outboxAt int64
}

// timeAck returns AckSlot.began for a PUBLISH of the batch.
func (c *Conn) timeAck(batch *Batch) int64 {
	if c.timing.acks.Due(batch.nano) {
		return batch.nano
	}
	return 0
}

// timeQueued may start to time the entry that the queue has just taken. The caller holds s.mu.
func (s *Session) timeQueued(now int64) {
	if c := s.conn; c != nil && c.timing.queued == 0 && c.timing.deliveries.Due(now) {
		c.timing.queued = s.queue.Last()
		c.timing.queuedAt = now
	}
}

// timeSent is called when messages have gone from the queue to the outbox. The caller holds s.mu
// and c.mu.
func (c *Conn) timeSent() {
	t := &c.timing
	if t.queued == 0 {
		return
	}
	if next := c.s.queue.Unsent(); next == 0 || next > t.queued {
		t.queued = 0
		if c.out.Len() > 0 {
			t.outboxAt = t.queuedAt
		}
	}
}

// timeWritten is called when the outbox is about to be written. The caller holds c.mu.
func (c *Conn) timeWritten() {
	if at := c.timing.outboxAt; at != 0 {
		c.timing.outboxAt = 0
		c.b.counters.DeliverTime.Observe(time.Duration(c.b.Nano() - at))
	}
}
