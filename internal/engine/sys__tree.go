package engine

import (
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	rtmetrics "runtime/metrics"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// The $SYS tree has information about the broker, under the topics that mosquitto, mochi and
// comqtt use. Each value is a message of QoS 0 with RETAIN. Clients get all values when they
// subscribe, and then those that have changed, once per interval. The messages are created on
// demand, and neither stored nor sent to other nodes, so each node of a cluster has its own tree.
// Clients cannot publish to these topics, but the program can.

const (
	topicPrefix = "$SYS/"
	// defaultInterval is the default interval, which is that of mosquitto.
	defaultInterval = 10 * time.Second
)

// tree publishes the $SYS tree. Only its own goroutine uses it, except where a comment says
// otherwise.
type tree struct {
	b        source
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
	list  []topicValue
	until time.Time
}

// costFactor limits the calculation of values to one hundredth of the time.
const costFactor = 100

// recentValues returns the cached values, or new ones if the cache is too old.
func (t *tree) recentValues(now time.Time) []topicValue {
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

func newTree(b source, interval time.Duration) *tree {
	if interval == 0 {
		interval = defaultInterval
	}
	if interval < 0 {
		return nil
	}
	return &tree{b: b, interval: interval, load: new(loadAverages), last: make(map[string]string)}
}

// run publishes until ctx ends.
func (t *tree) run(ctx context.Context) {
	tick := time.NewTicker(t.interval)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			t.load.update(t.b.snapshot(), t.interval)
			t.publish(now)
		case <-ctx.Done():
			return
		}
	}
}

// publish sends the values that have changed to the existing subscribers.
func (t *tree) publish(now time.Time) {
	if t.watched.Load() == 0 {
		clear(t.last) // later subscribers get all values
		return
	}
	var changed []topicValue
	for _, v := range t.values(now) {
		if t.last[v.topic] != v.text {
			t.last[v.topic] = v.text
			changed = append(changed, v)
		}
	}
	t.b.publish(changed)
}

// watch counts the subscriptions to the tree, so that values are calculated only if there are
// any. t may be nil.
func (t *tree) watch(filter string, n int64) {
	if t != nil && watchesSys(filter) {
		t.watched.Add(n)
	}
}

// watchesSys reports whether a filter can match the tree. A wildcard at the beginning does not
// match a topic that begins with "$" [MQTT-4.7.2-1].
func watchesSys(filter string) bool { return strings.HasPrefix(filter, topicPrefix) }

// messages returns the values that match a filter as retained messages. It may be called on any
// goroutine.
func (t *tree) messages(filter string, now time.Time) []*core.Message {
	if t == nil || !watchesSys(filter) {
		return nil
	}
	var found []*core.Message
	for _, v := range t.recentValues(now) {
		if topics.Match(filter, v.topic) {
			p := packets.Publish{TopicName: v.topic, Payload: []byte(v.text), Retain: true}
			found = append(found, core.NewMessage(&p, "", now.UnixNano()))
		}
	}
	return found
}

type topicValue struct{ topic, text string }

// values returns the present values of the whole tree. It may be called on any goroutine.
func (t *tree) values(now time.Time) []topicValue {
	m, c := t.b.snapshot(), t.b.census()
	dropped := m.totalDropped()
	heap, most := heapBytes()
	uptime := int64(now.Sub(t.started) / time.Second)
	online := m.Sessions - m.SessionsOffline

	list := make([]topicValue, 0, 96)
	text := func(name, value string) { list = append(list, topicValue{"$SYS/broker/" + name, value}) }
	number := func(name string, n uint64) { text(name, strconv.FormatUint(n, 10)) }
	count := func(name string, n int) { text(name, strconv.Itoa(n)) }

	text("version", "shoal version "+Version())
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
	count("messages/inflight", c.inFlight)
	number("messages/dropped", dropped)
	number("publish/messages/received", m.MessagesReceived)
	number("publish/messages/sent", m.PublishesSent)
	number("publish/messages/dropped", dropped)
	number("publish/bytes/received", m.PublishBytesReceived)
	number("publish/bytes/sent", m.PublishBytesSent)

	count("retained", m.RetainedMessages)
	count("retained messages/count", m.RetainedMessages)
	count("messages/stored", c.queued+m.RetainedMessages)
	count("store/messages/count", c.queued+m.RetainedMessages)
	count("store/messages/bytes", c.queuedBytes)

	count("subscriptions", c.subscriptions)
	count("subscriptions/count", c.subscriptions)
	count("shared_subscriptions/count", c.shared)

	number("heap/current", heap)
	number("heap/maximum", most)
	number("system/memory", heap)
	count("system/threads", runtime.NumGoroutine())
	if c.node != "" {
		text("node", c.node)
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
	samples := []rtmetrics.Sample{
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/total:bytes"},
	}
	rtmetrics.Read(samples)
	value := func(s rtmetrics.Sample) uint64 {
		if s.Value.Kind() != rtmetrics.KindUint64 {
			return 0 // the metric may disappear in a later version of Go
		}
		return s.Value.Uint64()
	}
	return value(samples[0]), value(samples[1])
}

// Version returns the version of this module in the running program, or "(devel)" if it is
// unknown.
func Version() string {
	const unknown = "(devel)"
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return unknown
	}
	for _, m := range append(info.Deps, &info.Main) {
		if m.Path == "github.com/shoalmq/shoal" && m.Version != "" {
			return m.Version
		}
	}
	return unknown
}

// source is what the tree needs from its broker.
type source interface {
	// snapshot is cheap; the time that census takes grows with the number of sessions.
	snapshot() Snapshot
	census() census
	// publish sends the values to the subscribers on this node.
	publish(values []topicValue)
}

// census has the values of the tree that are not among the Metrics.
type census struct {
	node                          string // "" without a cluster
	inFlight, queued, queuedBytes int    // messages in the sessions of this node
	subscriptions, shared         int
}

// start records when the broker has started. It precedes all other calls.
func (t *tree) start() { t.started = time.Now() }
