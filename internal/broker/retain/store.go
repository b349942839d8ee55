package retain

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Store has the last retained message of each topic.
type Store struct {
	records chunks.Map // by the keys of the topics
	large   largeMessages
	indexes indexes

	// number is that of the last message; see Message.Retained.
	number atomic.Uint64
	// changes grows after each record that is replaced or removed.
	changes atomic.Uint64

	mu sync.Mutex // serialises changes
	// expiring has the keys of the messages that expire. timer fires no later than at the first of
	// their times.
	expiring chunks.Schedule
	timer    *time.Timer
	// expected has the messages that are on their way through the replicated log, by tenant.
	expected map[string]*expectations
	deleted  deletions
	totals   *limits.Accounts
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
func (s *Store) Init(totals *limits.Accounts, now func() int64, clockReliable func() bool) {
	s.totals = totals
	s.now = now
	s.clockReliable = clockReliable
}

// OnChange has fn called, with the lock held, when Set changes something or a message expires. old
// is the message that was retained, or nil, and cause a copy of the argument of Set, or nil.
// OnChange must be called before the first message is retained.
func (s *Store) OnChange(fn func(old, cause *core.Message)) { s.changed = fn }

// WriteTo makes write store all further changes, in their order.
func (s *Store) WriteTo(write func(...kv.Op)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.write = write
}

// OnExpired has fn called, without a lock, for the topic of each message that has expired. It must
// be called before the first message is retained.
func (s *Store) OnExpired(fn func(topic string)) { s.expired = fn }

// Set stores m as the retained message of its topic. If m's payload is empty, Set removes the
// topic's message [MQTT-3.3.1-6, -7]. It counts for the tenant of its topic. Set copies what it
// keeps of m.
func (s *Store) Set(m *core.Message) { s.put(m, s.now()) }

// Restore is Set for a message that was retained some time ago.
func (s *Store) Restore(m *core.Message) { s.put(m, 0) }

func (s *Store) put(m *core.Message, now int64) {
	tenant, _ := naming.SplitTenant(m.TopicName)
	var room [usualKey]byte
	key := aliasString(appendKey(room[:0], m.TopicName))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.write != nil {
		s.write(OpFor(m))
	}
	s.endExpectation(tenant, m.TopicName)
	var old string
	var had bool
	if len(m.Payload) == 0 {
		old, had = s.records.Delete(key)
		s.deleted.add(m)
	} else {
		old, had = s.add(key, m, now)
	}
	if exists := len(m.Payload) > 0; exists != had {
		s.updateIndexes(key, exists)
	}
	if had {
		s.release(m.TopicName, key, old)
	}
	if len(m.Payload) > 0 {
		s.count(key, m, tenant)
	}
	if s.changed == nil || now == 0 || !had && len(m.Payload) == 0 {
		return
	}
	var replaced *core.Message
	if had {
		replaced = s.decode(key, old)
	}
	cause := *m
	cause.OwnText()
	s.changed(replaced, &cause)
}

// Rewrite stores the message of a topic again, or that the topic has none. It follows WriteTo.
func (s *Store) Rewrite(topic string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m, ok := s.Get(topic)
	if !ok {
		m = &core.Message{TopicName: topic}
	}
	s.write(OpFor(m))
}

// add numbers a message and stores its record. The caller holds mu.
func (s *Store) add(key string, m *core.Message, now int64) (old string, had bool) {
	number := max(s.number.Load()+1, uint64(now))
	s.number.Store(number)
	var room [512]byte
	return s.records.Put(key, aliasString(appendRecord(room[:0], m, number)))
}

// count adds a new message to the quotas and to those that expire. The caller holds mu.
func (s *Store) count(key string, m *core.Message, tenant string) {
	a := s.totals.Open(tenant)
	a.Add(limits.RetainedMessages, 1)
	a.Add(limits.RetainedBytes, int64(m.Size()))
	if m.Expires != 0 {
		s.expireAt(m.Expires, key)
	}
}

// release undoes count for the record of a message that is no longer retained. The caller holds mu.
func (s *Store) release(topic, key, rec string) {
	s.changes.Add(1)
	var m core.Message
	readRecord(&m, topic, rec)
	tenant, _ := naming.SplitTenant(topic)
	a := &s.totals.Whole
	if tenant != "" {
		a = s.totals.Find(tenant) // the message has kept it open
	}
	a.Add(limits.RetainedMessages, -1)
	a.Add(limits.RetainedBytes, -int64(m.Size()))
	s.totals.Close(a)
	s.large.forget(m.Retained)
	if m.Expires != 0 {
		s.expiring.Remove(max(m.Expires, 0), key)
	}
}

// Clear removes all messages.
func (s *Store) Clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.records.Snapshot()
	s.records.Clear()
	s.expiring.Clear()
	s.indexes.clear()
	var topic []byte
	for key, rec := range old.From("") {
		topic = appendTopic(topic[:0], key)
		s.release(aliasString(topic), key, rec)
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
