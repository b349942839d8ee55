package node

import (
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/broker/engine"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// A will is late if the store, a hook or the cluster cannot take it when it is due. Its client may
// connect again meanwhile, and retain "online" on the topic of the will. Had the will been on time,
// that message would have replaced it. So subscribers get such a will, but it is not retained.

// lateWills watches the topics of wills that wait for another attempt. The retained messages alone
// would not show that a topic was cleared since a will was due.
type lateWills struct {
	any atomic.Bool // topicOf is not empty

	mu      sync.Mutex
	topicOf map[willKey]string
	topics  map[string]*watchedTopic
}

// watchedTopic is the topic of some late wills.
type watchedTopic struct {
	wills     int
	changedAt int64 // the latest time of arrival of its messages with RETAIN, in Unix nanoseconds
}

// watch starts to watch the topic of a will, unless it does so already.
func (l *lateWills) watch(k willKey, topic string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.topicOf[k]; known {
		return
	}
	if l.topicOf == nil {
		l.topicOf = make(map[willKey]string)
		l.topics = make(map[string]*watchedTopic)
	}
	l.topicOf[k] = topic
	if l.topics[topic] == nil {
		l.topics[topic] = new(watchedTopic)
	}
	l.topics[topic].wills++
	l.any.Store(true)
}

// forget undoes watch.
func (l *lateWills) forget(k willKey) {
	l.mu.Lock()
	defer l.mu.Unlock()
	topic, known := l.topicOf[k]
	if !known {
		return
	}
	delete(l.topicOf, k)
	l.topics[topic].wills--
	if l.topics[topic].wills == 0 {
		delete(l.topics, topic)
	}
	l.any.Store(len(l.topicOf) > 0)
}

// observe is called for each message with RETAIN that this node applies.
func (l *lateWills) observe(m *core.Message) {
	if !l.any.Load() || isWill(m) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if t := l.topics[m.TopicName]; t != nil {
		t.changedAt = max(t.changedAt, m.ArrivedAt())
	}
}

// changedAt returns watchedTopic.changedAt, or 0 if the topic is not watched.
func (l *lateWills) changedAt(topic string) int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if t := l.topics[topic]; t != nil {
		return t.changedAt
	}
	return 0
}

// isWill reports whether a message is a will. Its time of arrival does not say when it was due.
func isWill(m *core.Message) bool { return m.Origin != nil && m.Origin.Will != 0 }

// isOutdated reports whether a will is late, and its topic has got another retained message or was
// cleared since the will was due. A will that a CONNECT still waits for is not late.
func (n *clusterNode) isOutdated(w *engine.Will, topic string) bool {
	due := w.DueAt()
	if n.b.Nano()-due < int64(dueWillTimeout/2) {
		return false
	}
	due += n.b.Clock().Correction() // times of arrival are wall times
	if m, ok := n.b.RetainedStore().Get(topic); ok && !isWill(m) && m.ArrivedAt() > due {
		return true
	}
	return n.lateWills.changedAt(topic) > due
}
