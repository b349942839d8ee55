package retain

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/quota"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/topics"
)

// Store has the last retained message of each topic.
type Store struct {
	names atomic.Pointer[topics.Names[*core.Message]]

	// number is that of the last message; see Message.Retained
	number atomic.Uint64

	mu     sync.Mutex // serialises changes
	timers map[string]*time.Timer
	// tenants has the quota accounts of the messages that belong to a tenant, by topic.
	tenants map[string]*quota.Account
	totals  *quota.Book
	closed  bool
	// write stores changes of a broker without a cluster. It is nil if there is no store. The
	// caller holds mu, so that the store has them in the same order.
	write func(...kv.Op)
	// expired is called for the topic of an expired message in a cluster; nil otherwise. The caller
	// holds no lock.
	expired       func(topic string)
	now           func() int64 // Broker.Nano
	clockReliable func() bool  // Broker.clockReliable
}

func (r *Store) Init(totals *quota.Book, now func() int64, timely func() bool) {
	r.totals, r.now, r.clockReliable = totals, now, timely
	r.names.Store(topics.NewNames[*core.Message]())
	r.timers = make(map[string]*time.Timer)
	r.tenants = make(map[string]*quota.Account)
}

func (r *Store) Len() int { return r.names.Load().Len() }

// Get returns the retained message of a topic.
func (r *Store) Get(topic string) (*core.Message, bool) { return r.names.Load().Get(topic) }

// Match calls fn for the messages whose topics match a filter, until it returns false.
func (r *Store) Match(filter string, fn func(topic string, m *core.Message) bool) {
	r.names.Load().Match(filter, fn)
}

// All is an iterator over all messages, by topic.
func (r *Store) All(yield func(topic string, m *core.Message) bool) {
	r.names.Load().All(yield)
}

// LastNumber returns the number of the last message that was retained; see Message.Retained.
func (r *Store) LastNumber() uint64 { return r.number.Load() }

// WriteTo makes write store all further changes, in their order.
func (r *Store) WriteTo(write func(...kv.Op)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.write = write
}

// OnExpired has fn called, without a lock, for the topic of each message that has expired. It must
// be called before the first message is retained.
func (r *Store) OnExpired(fn func(topic string)) { r.expired = fn }

// Has reports whether m is still the retained message of its topic. It always is for $SYS topics,
// whose messages are created on demand.
func (r *Store) Has(m *core.Message) bool {
	if m.Retained == 0 {
		return true
	}
	now, ok := r.names.Load().Get(m.TopicName)
	return ok && now == m
}

// Set stores m, whose publisher belongs to a tenant, as the retained message of its topic. If m's
// payload is empty, set removes the topic's message [MQTT-3.3.1-6, -7].
func (r *Store) Set(m *core.Message, tenant string) { r.put(m, tenant, r.now()) }

// Restore is set for a message that was retained some time ago.
func (r *Store) Restore(m *core.Message, tenant string) { r.put(m, tenant, 0) }

func (r *Store) put(m *core.Message, tenant string, now int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.write != nil {
		r.write(OpFor(m))
	}
	if t := r.timers[m.TopicName]; t != nil {
		t.Stop()
		delete(r.timers, m.TopicName)
	}
	r.remove(m.TopicName)
	if len(m.Payload) == 0 {
		return
	}
	m.Retained = max(r.number.Load()+1, uint64(now))
	r.number.Store(m.Retained)
	r.names.Load().Set(m.TopicName, m)
	a := r.totals.Open(tenant)
	a.Add(quota.RetainedMessages, 1)
	a.Add(quota.RetainedBytes, MessageSize(m))
	if tenant != "" {
		r.tenants[m.TopicName] = a
	}
	if m.Expires != 0 {
		r.expireAfter(m, time.Duration(m.Expires-r.now()))
	}
}

// remove removes the message of a topic, if there is one. The caller holds mu.
func (r *Store) remove(topic string) {
	old, known := r.names.Load().Get(topic)
	if !known {
		return
	}
	r.names.Load().Delete(topic)
	a := &r.totals.Whole
	if tenant := r.tenants[topic]; tenant != nil {
		a = tenant
		delete(r.tenants, topic)
	}
	a.Add(quota.RetainedMessages, -1)
	a.Add(quota.RetainedBytes, -MessageSize(old))
	r.totals.Close(a)
}

// expireAfter makes m expire after left. The caller holds mu.
func (r *Store) expireAfter(m *core.Message, left time.Duration) {
	if !r.closed {
		r.timers[m.TopicName] = time.AfterFunc(max(left, 0), func() { r.expire(m) })
	}
}

// expire removes m, if it is still the retained message of its topic.
func (r *Store) expire(m *core.Message) {
	if r.removeExpired(m) && r.expired != nil {
		r.expired(m.TopicName)
	}
}

// removeExpired is expire for this node. It reports whether m was removed.
func (r *Store) removeExpired(m *core.Message) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now, ok := r.names.Load().Get(m.TopicName); !ok || now != m {
		return false
	}
	if !r.clockReliable() {
		r.expireAfter(m, ClockRetryInterval)
		return false
	}
	if left := time.Duration(m.Expires - r.now()); left > 0 {
		// the clock was not yet known to be right when the timer was set
		r.expireAfter(m, left)
		return false
	}
	r.remove(m.TopicName)
	delete(r.timers, m.TopicName)
	if r.write != nil {
		r.write(kv.Op{Space: kv.SpaceRetained, Key: []byte(m.TopicName)})
	}
	return true
}

// Clear removes all messages.
func (r *Store) Clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, t := range r.timers {
		t.Stop()
	}
	clear(r.timers)
	for topic := range r.names.Load().All {
		r.remove(topic)
	}
	r.names.Store(topics.NewNames[*core.Message]())
}

// Stop stops the timers when the broker shuts down.
func (r *Store) Stop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = true
	for _, t := range r.timers {
		t.Stop()
	}
}

func OpFor(m *core.Message) kv.Op {
	if len(m.Payload) == 0 {
		return kv.Op{Space: kv.SpaceRetained, Key: []byte(m.TopicName)}
	}
	return kv.Op{
		Space: kv.SpaceRetained, Key: []byte(m.TopicName),
		Value: record.AppendMessage(record.New(), m),
	}
}

func MessageSize(m *core.Message) int64 { return int64(len(m.TopicName) + len(m.Payload)) }

// ClockRetryInterval is the time until the next check of something that may have expired while timely was
// false.
const ClockRetryInterval = time.Second
