package monitor

import (
	"cmp"
	"context"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// The $SYS tree has information about the broker, under the topics that mosquitto, mochi and comqtt
// use. Each value is a QoS 0 message with RETAIN. Clients get all values when they subscribe, and
// then those that have changed, once per interval. The messages are created on demand, and neither
// stored nor sent to other nodes, so each node of a cluster has its own tree. Clients cannot
// publish to these topics, but the application can.

// defaultInterval is the default interval, which is that of mosquitto.
const defaultInterval = 10 * time.Second

// SysTree publishes the $SYS tree. Only its own goroutine uses it, except where a comment says
// otherwise.
type SysTree struct {
	b        SysSource
	interval time.Duration
	started  time.Time
	load     *loadAverages
	last     map[string]string // the last published text, by topic
	watched  atomic.Int64      // number of subscriptions that may match; changed on any goroutine
	recent   recentValues
}

// recentValues caches the values for new subscriptions. Calculating them takes longer the more
// sessions there are, and many clients may subscribe at the same time, so this is done only as
// often as costFactor allows.
type recentValues struct {
	mu    sync.Mutex
	list  []SysValue
	until time.Time
}

// costFactor limits the calculation of values to one hundredth of the time.
const costFactor = 100

// recentValues returns the cached values, or new ones if the cache is too old.
func (t *SysTree) recentValues(now time.Time) []SysValue {
	r := &t.recent
	r.mu.Lock()
	defer r.mu.Unlock()
	if began := time.Now(); began.After(r.until) {
		r.list = t.values(now)
		took := time.Since(began)
		r.until = began.Add(min(took*costFactor, t.interval))
	}
	return r.list
}

// NewSysTree returns the tree of a broker, or nil if interval is negative. 0 means the default
// interval.
func NewSysTree(b SysSource, interval time.Duration) *SysTree {
	interval = cmp.Or(interval, defaultInterval)
	if interval < 0 {
		return nil
	}
	return &SysTree{
		b: b, interval: interval, load: new(loadAverages),
		last: make(map[string]string),
	}
}

// Run publishes until ctx ends.
func (t *SysTree) Run(ctx context.Context) {
	tick := time.NewTicker(t.interval)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			t.load.update(t.b.Snapshot(), t.interval)
			t.publish(now)
		case <-ctx.Done():
			return
		}
	}
}

// publish sends the values that have changed to the existing subscribers.
func (t *SysTree) publish(now time.Time) {
	if t.watched.Load() == 0 {
		clear(t.last) // later subscribers get all values
		return
	}
	var changed []SysValue
	for _, v := range t.values(now) {
		if t.last[v.Topic] != v.Text {
			t.last[v.Topic] = v.Text
			changed = append(changed, v)
		}
	}
	t.b.Publish(changed)
}

// Watch counts the subscriptions to the tree, so that values are calculated only if there are
// any. t may be nil.
func (t *SysTree) Watch(filter string, n int64) {
	if t != nil && watchesSys(filter) {
		t.watched.Add(n)
	}
}

// watchesSys reports whether a filter can match the tree. A wildcard at the start does not match a
// topic that starts with "$" [MQTT-4.7.2-1].
func watchesSys(filter string) bool { return strings.HasPrefix(filter, naming.SysPrefix) }

// Messages returns the values that match a filter as retained messages. It may be called on any
// goroutine.
func (t *SysTree) Messages(filter string, now time.Time) []*core.Message {
	if t == nil || !watchesSys(filter) {
		return nil
	}
	var found []*core.Message
	for _, v := range t.recentValues(now) {
		if topics.Match(filter, v.Topic) {
			p := packets.Publish{TopicName: v.Topic, Payload: []byte(v.Text), Retain: true}
			found = append(found, core.NewMessage(&p, now.UnixNano()))
		}
	}
	return found
}

// SysValue is a topic of the tree with its value.
type SysValue struct{ Topic, Text string }

// values returns the present values of the whole tree. It may be called on any goroutine.
func (t *SysTree) values(now time.Time) []SysValue {
	m := t.b.Snapshot()
	c := t.b.Totals()
	dropped := m.TotalDropped()
	heap, most := heapBytes()
	uptime := int64(now.Sub(t.started) / time.Second)
	online := m.Sessions - m.SessionsOffline

	list := make([]SysValue, 0, 96)
	text := func(name, value string) {
		list = append(list,
			SysValue{"$SYS/broker/" + name, value})
	}
	number := func(name string, n uint64) { text(name, strconv.FormatUint(n, 10)) }
	count := func(name string, n int) { text(name, strconv.Itoa(n)) }

	text("version", "shoal version "+release.Version())
	text("uptime", fmt.Sprintf("%d seconds", uptime))
	text("timestamp", t.started.UTC().Format(time.RFC3339))
	text("started", strconv.FormatInt(t.started.Unix(), 10))
	text("time", strconv.FormatInt(now.Unix(), 10))

	count("clients/total", m.Sessions)
	count("clients/connected", online)
	count("clients/active", online)
	count("clients/disconnected", m.SessionsOffline)
	count("clients/inactive", m.SessionsOffline)
	count("clients/maximum", m.ConnectionsMaximum)
	number("clients/expired", m.SessionsExpired)

	number("bytes/received", m.BytesReceived)
	number("bytes/sent", m.BytesSent)
	number("load/bytes/received", m.BytesReceived)
	number("load/bytes/sent", m.BytesSent)
	number("packets/received", m.PacketsReceived)
	number("packets/sent", m.PacketsSent)
	number("messages/received", m.PacketsReceived) // mosquitto counts packets of all types here
	number("messages/sent", m.PacketsSent)
	count("messages/inflight", c.InFlight)
	number("messages/dropped", dropped)
	number("publish/messages/received", m.MessagesReceived)
	number("publish/messages/sent", m.PublishesSent)
	number("publish/messages/dropped", dropped)
	number("publish/bytes/received", m.PublishBytesReceived)
	number("publish/bytes/sent", m.PublishBytesSent)

	count("retained", m.RetainedMessages)
	count("retained messages/count", m.RetainedMessages)
	count("messages/stored", c.Queued+m.RetainedMessages)
	count("store/messages/count", c.Queued+m.RetainedMessages)
	count("store/messages/bytes", c.QueuedBytes)

	count("subscriptions", c.Subscriptions)
	count("subscriptions/count", c.Subscriptions)
	count("shared_subscriptions/count", c.Shared)

	number("heap/current", heap)
	number("heap/maximum", most)
	number("system/memory", heap)
	count("system/threads", runtime.NumGoroutine())
	if c.Node != "" {
		text("node", c.Node)
		number("cluster/messages/forwarded", m.MessagesForwarded)
		number("cluster/messages/received", m.MessagesFromNodes)
	}
	t.load.each(func(name string, perMinute float64) {
		text("load/"+name, strconv.FormatFloat(perMinute, 'f', 2, 64))
	})
	return list
}

// heapBytes returns the memory of live objects and of those that are not swept yet, and the most
// memory that the Go runtime has had from the system.
func heapBytes() (live, most uint64) {
	return memory.Metric("/memory/classes/heap/objects:bytes"),
		memory.Metric("/memory/classes/total:bytes")
}

// SysSource is what the tree needs from its broker.
type SysSource interface {
	// Snapshot is cheap; the time that SysTotals takes grows with the number of sessions.
	Snapshot() metrics.Snapshot
	Totals() SysTotals
	// Publish sends the values to the subscribers on this node.
	Publish(values []SysValue)
}

// SysTotals has the values of the tree that are not in a metrics.Snapshot.
type SysTotals struct {
	Node                          string // "" without a cluster
	InFlight, Queued, QueuedBytes int    // messages in the sessions of this node
	Subscriptions, Shared         int
}

// Start records when the broker has started. It precedes all other calls.
func (t *SysTree) Start() { t.started = time.Now() }
