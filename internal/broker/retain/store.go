package retain

import (
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/topics"
)

// Store has the last retained message of each topic.
type Store struct {
	names atomic.Pointer[topics.Names[*core.Message]]

	// number is that of the last message; see Message.Retained.
	number atomic.Uint64

	mu     sync.Mutex // serialises changes
	timers map[string]*time.Timer
	// tenants has the quota accounts of the messages that belong to a tenant, by topic.
	tenants map[string]*quota.Account
	// expected has the messages that are on their way through the replicated log, by tenant.
	expected map[string]*expectations
	totals   *quota.Accounts
	closed   bool
	// write stores changes of a broker without a cluster. It is nil if there is no store. The
	// caller holds mu, so that the store has them in the same order.
	write func(...kv.Op)
	// expired is called for the topic of an expired message in a cluster; nil otherwise. The caller
	// holds no lock.
	expired       func(topic string)
	changed       func(old, cause *core.Message) // see OnChange; it may be nil
	now           func() int64                   // Broker.Nano
	clockReliable func() bool                    // Broker.clockReliable
}

// Init prepares a zero Store. Messages count against totals, and expire by the clock now, but only
// while clockReliable returns true.
func (s *Store) Init(totals *quota.Accounts, now func() int64, clockReliable func() bool) {
	s.totals = totals
	s.now = now
	s.clockReliable = clockReliable
	s.names.Store(topics.NewNames[*core.Message]())
	s.timers = make(map[string]*time.Timer)
	s.tenants = make(map[string]*quota.Account)
}

// Len returns the number of retained messages.
func (s *Store) Len() int { return s.names.Load().Len() }

// Get returns the retained message of a topic.
func (s *Store) Get(topic string) (*core.Message, bool) { return s.names.Load().Get(topic) }

// Match calls fn for the messages whose topics match a filter, until it returns false.
func (s *Store) Match(filter string, fn func(topic string, m *core.Message) bool) {
	s.names.Load().Match(filter, fn)
}

// All is an iterator over all messages, by topic.
func (s *Store) All(yield func(topic string, m *core.Message) bool) {
	s.names.Load().All(yield)
}

// Snapshot is All for the messages that are retained now. It copies nothing.
func (s *Store) Snapshot() iter.Seq2[string, *core.Message] { return s.names.Load().Snapshot() }

// From is Match for the topics that are not less than first. The filter "" matches all.
func (s *Store) From(filter, first string, fn func(topic string, m *core.Message) bool) {
	if filter == "" {
		s.names.Load().From(first, fn)
		return
	}
	s.names.Load().MatchFrom(filter, first, fn)
}

// OnChange has fn called, with the lock held, when Set changes something or a message expires. old
// is the message that was retained, or nil, and cause the argument of Set, or nil. OnChange must be
// called before the first message is retained.
func (s *Store) OnChange(fn func(old, cause *core.Message)) { s.changed = fn }

// LastNumber returns the number of the last message that was retained; see Message.Retained.
func (s *Store) LastNumber() uint64 { return s.number.Load() }

// WriteTo makes write store all further changes, in their order.
func (s *Store) WriteTo(write func(...kv.Op)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.write = write
}

// OnExpired has fn called, without a lock, for the topic of each message that has expired. It must
// be called before the first message is retained.
func (s *Store) OnExpired(fn func(topic string)) { s.expired = fn }

// Has reports whether m is still the retained message of its topic. It always is for $SYS topics,
// whose messages are created on demand.
func (s *Store) Has(m *core.Message) bool {
	if m.Retained == 0 {
		return true
	}
	now, ok := s.names.Load().Get(m.TopicName)
	return ok && now == m
}

// Set stores m as the retained message of its topic. If m's payload is empty, Set removes the
// topic's message [MQTT-3.3.1-6, -7]. It counts for the tenant of its topic, or else for the given
// one, which is that of its publisher.
func (s *Store) Set(m *core.Message, tenant string) { s.put(m, tenant, s.now()) }

// Restore is Set for a message that was retained some time ago.
func (s *Store) Restore(m *core.Message, tenant string) { s.put(m, tenant, 0) }

func (s *Store) put(m *core.Message, tenant string, now int64) {
	if ofTopic, _ := tenancy.Split(m.TopicName); ofTopic != "" {
		tenant = ofTopic
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.write != nil {
		s.write(OpFor(m))
	}
	if t := s.timers[m.TopicName]; t != nil {
		t.Stop()
		delete(s.timers, m.TopicName)
	}
	if s.changed != nil && now != 0 {
		if old, had := s.Get(m.TopicName); had || len(m.Payload) > 0 {
			defer s.changed(old, m)
		}
	}
	s.endExpectation(tenant, m.TopicName)
	if len(m.Payload) == 0 {
		s.remove(m.TopicName)
		return
	}
	m.Retained = max(s.number.Load()+1, uint64(now))
	s.number.Store(m.Retained)
	if old, replaced := s.names.Load().SetOwned(m.TopicName, m); replaced {
		s.releaseQuota(old)
	}
	a := s.totals.Open(tenant)
	a.Add(quota.RetainedMessages, 1)
	a.Add(quota.RetainedBytes, int64(m.Size()))
	if tenant != "" {
		s.tenants[m.TopicName] = a
	}
	if m.Expires != 0 {
		s.expireAfter(m, time.Duration(m.Expires-s.now()))
	}
}

// remove removes the message of a topic, if there is one. The caller holds mu.
func (s *Store) remove(topic string) {
	if old, known := s.names.Load().Delete(topic); known {
		s.releaseQuota(old)
	}
}

// releaseQuota subtracts a message that is no longer retained. The caller holds mu.
func (s *Store) releaseQuota(old *core.Message) {
	a := &s.totals.Whole
	if tenant := s.tenants[old.TopicName]; tenant != nil {
		a = tenant
		delete(s.tenants, old.TopicName)
	}
	a.Add(quota.RetainedMessages, -1)
	a.Add(quota.RetainedBytes, -int64(old.Size()))
	s.totals.Close(a)
}

// expireAfter makes m expire after left. The caller holds mu.
func (s *Store) expireAfter(m *core.Message, left time.Duration) {
	if !s.closed {
		s.timers[m.TopicName] = time.AfterFunc(max(left, 0), func() { s.expire(m) })
	}
}

// expire removes m, if it is still the retained message of its topic.
func (s *Store) expire(m *core.Message) {
	if s.removeExpired(m) && s.expired != nil {
		s.expired(m.TopicName)
	}
}

// removeExpired is expire for this node. It reports whether m was removed.
func (s *Store) removeExpired(m *core.Message) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now, ok := s.names.Load().Get(m.TopicName); !ok || now != m {
		return false
	}
	if !s.clockReliable() {
		s.expireAfter(m, ClockRetryInterval)
		return false
	}
	if left := time.Duration(m.Expires - s.now()); left > 0 {
		// The clock was not yet known to be right when the timer was set.
		s.expireAfter(m, left)
		return false
	}
	s.remove(m.TopicName)
	delete(s.timers, m.TopicName)
	if s.changed != nil {
		s.changed(m, nil)
	}
	if s.write != nil {
		s.write(kv.Op{Space: kv.SpaceRetained, Key: []byte(m.TopicName)})
	}
	return true
}

// Clear removes all messages.
func (s *Store) Clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, t := range s.timers {
		t.Stop()
	}
	clear(s.timers)
	for _, m := range s.names.Swap(topics.NewNames[*core.Message]()).All {
		s.releaseQuota(m)
	}
}

// Stop stops the timers when the broker shuts down.
func (s *Store) Stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	for _, t := range s.timers {
		t.Stop()
	}
}

// OpFor returns the Op that stores m, or that deletes the message of its topic if m has no payload.
func OpFor(m *core.Message) kv.Op {
	if len(m.Payload) == 0 {
		return kv.Op{Space: kv.SpaceRetained, Key: []byte(m.TopicName)}
	}
	return kv.Op{
		Space: kv.SpaceRetained, Key: []byte(m.TopicName),
		Value: record.AppendMessage(record.NewFor(m), m),
	}
}

// ClockRetryInterval is the time until the next check of something that may have expired while the
// clock was not reliable.
const ClockRetryInterval = time.Second
