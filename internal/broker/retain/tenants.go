package retain

import (
	"time"

	"github.com/shoalmq/shoal/internal/broker/limits"
)

// In a cluster, a message is retained only when the replicated log has it. A publisher can send
// many more meanwhile, so those on their way count against the limits of their tenant too.

// expectTimeout is the time after which a message that has not arrived counts as lost.
const expectTimeout = 5 * time.Second

// expectations are the messages of one tenant that are on their way.
type expectations struct {
	byTopic map[string]expectation
	bytes   int64
	sweptAt time.Time
}

type expectation struct {
	size  int64
	since time.Time
}

// Expect notes that a message of a tenant will be retained on a topic that has none yet.
func (s *Store) Expect(tenant, topic string, size int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sweepExpectations(tenant)
	if _, retained := s.Get(topic); retained {
		return
	}
	e := s.expected[tenant]
	if e == nil {
		e = &expectations{byTopic: make(map[string]expectation), sweptAt: time.Now()}
		if s.expected == nil {
			s.expected = make(map[string]*expectations)
		}
		s.expected[tenant] = e
	}
	e.bytes += size - e.byTopic[topic].size
	e.byTopic[topic] = expectation{size, time.Now()}
}

// Admits reports whether the limits allow a message of a tenant, which may be "", with a size on a
// topic. most has further limits of the tenant, beside those of its account.
func (s *Store) Admits(tenant, topic string, size int64, most limits.Quota) bool {
	a := s.totals.Open(tenant)
	defer s.totals.Close(a)
	s.mu.Lock()
	defer s.mu.Unlock()
	fits := func(k limits.Resource, n int64) bool {
		if n <= 0 || a.Room(k, n) && (most[k] == 0 || a.Used(k)+n <= most[k]) {
			return true
		}
		a.Refuse(k)
		return false
	}
	messages, bytes := s.growth(tenant, topic, size)
	return fits(limits.RetainedMessages, messages) && fits(limits.RetainedBytes, bytes)
}

// growth returns what a message adds. For a new topic, that includes the other expected messages.
// The caller holds s.mu.
func (s *Store) growth(tenant, topic string, size int64) (messages, bytes int64) {
	messages, bytes = 1, size
	if old, retained := s.Get(topic); retained {
		messages, bytes = 0, size-int64(old.Size())
	}
	s.sweepExpectations(tenant)
	e := s.expected[tenant]
	if e == nil || messages == 0 {
		return messages, bytes
	}
	if same, expected := e.byTopic[topic]; expected {
		return 0, size - same.size
	}
	return messages + int64(len(e.byTopic)), bytes + e.bytes
}

// sweepExpectations forgets the lost messages of a tenant. The caller holds s.mu.
func (s *Store) sweepExpectations(tenant string) {
	e := s.expected[tenant]
	if e == nil || time.Since(e.sweptAt) < time.Second {
		return
	}
	e.sweptAt = time.Now()
	for topic, x := range e.byTopic {
		if time.Since(x.since) > expectTimeout {
			s.endExpectation(tenant, topic)
		}
	}
}

// endExpectation is called when a message has arrived, or is lost. The caller holds s.mu.
func (s *Store) endExpectation(tenant, topic string) {
	e := s.expected[tenant]
	if e == nil {
		return
	}
	e.bytes -= e.byTopic[topic].size
	delete(e.byTopic, topic)
	if len(e.byTopic) == 0 {
		delete(s.expected, tenant)
	}
}
