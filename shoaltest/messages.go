package shoaltest

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/topics"
)

// Publish publishes a message with QoS 1, and returns when all subscribed sessions have it. For
// other messages, such as retained ones, use [Server.Broker].
func (s *Server) Publish(t testing.TB, topic, payload string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), s.Timeout)
	defer cancel()
	m := shoal.Message{TopicName: topic, Payload: []byte(payload), QoS: 1}
	check(t, s.needBroker(t).Publish(ctx, m))
}

// Messages returns the messages that the broker has accepted so far, oldest first: those of
// clients, their wills, and your own, whose Publisher is empty. It includes each message that a
// client has seen acknowledged or delivered. For one that may still be on its way to the broker,
// use [Server.AwaitMessage].
func (s *Server) Messages() []shoal.Message {
	s.messages.settle()
	s.messages.mu.Lock()
	defer s.messages.mu.Unlock()
	var all []shoal.Message
	for _, r := range s.messages.records {
		all = append(all, r.Message)
	}
	return all
}

// ClearMessages forgets the messages so far. The Server otherwise keeps all of them in memory, so
// call it now and then in a benchmark, and between tests that share a Server.
func (s *Server) ClearMessages() {
	s.messages.settle()
	s.messages.mu.Lock()
	defer s.messages.mu.Unlock()
	s.messages.records = nil
	s.messages.searched = nil
}

// AwaitMessage returns the oldest of [Server.Messages] that matches a filter, and that it has not
// returned before. If there is none, it waits for one. So it does not matter whether the message
// arrives before or after the call. The filter may have wildcards.
func (s *Server) AwaitMessage(t testing.TB, filter string) shoal.Message {
	t.Helper()
	check(t, topics.ValidateFilter(filter))
	timeout := time.After(s.Timeout)
	for {
		m, changed := s.messages.take(filter)
		if changed == nil {
			return m
		}
		select {
		case <-changed:
		case <-timeout:
			t.Fatalf("shoaltest: no new message has matched %q within %v. Messages so far:%s",
				filter, s.Timeout, list(s.messages.describe()))
		}
	}
}

// recorder is the hook that keeps the messages.
//
// The broker calls Published after it has routed a message, so a client may have the message or its
// acknowledgement a moment earlier. The interceptors therefore note that a message is being routed,
// and settle waits for it.
type recorder struct {
	mu       sync.Mutex
	records  []record
	searched map[string]int       // for each filter, the number of records that take has passed
	routing  map[string]time.Time // for each ClientID, since when its message is being routed
	changed  syncx.Broadcast      // for the next record
}

type record struct {
	shoal.Message
	taken bool // AwaitMessage has returned it
}

// maxRouting is how long settle waits for a message. One that the broker refuses is never reported.
const maxRouting = time.Second

// InterceptPublish implements shoal.PublishInterceptor.
func (r *recorder) InterceptPublish(_ context.Context, e *shoal.PublishEvent) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.routing == nil {
		r.routing = make(map[string]time.Time)
	}
	r.routing[e.Client.ClientID] = time.Now()
	return nil
}

// InterceptWill implements shoal.WillInterceptor.
func (r *recorder) InterceptWill(ctx context.Context, e *shoal.PublishEvent) error {
	return r.InterceptPublish(ctx, e)
}

// Published implements shoal.PublishObserver.
func (r *recorder) Published(e shoal.PublishedEvent) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.records = append(r.records, record{Message: e.Message})
	delete(r.routing, e.ClientID)
	r.changed.WakeAll()
}

// settle waits until the messages that are being routed now have been recorded.
func (r *recorder) settle() {
	r.mu.Lock()
	pending := maps.Clone(r.routing)
	r.mu.Unlock()
	for clientID, since := range pending {
		for r.isRouting(clientID, since) && time.Since(since) < maxRouting {
			time.Sleep(100 * time.Microsecond)
		}
	}
}

func (r *recorder) isRouting(clientID string, since time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.routing[clientID].Equal(since)
}

// take returns the next message for AwaitMessage, or else a channel to wait on.
func (r *recorder) take(filter string) (m shoal.Message, changed <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.searched == nil {
		r.searched = make(map[string]int)
	}
	for i := r.searched[filter]; i < len(r.records); i++ {
		if next := &r.records[i]; !next.taken && topics.Match(filter, next.TopicName) {
			next.taken = true
			r.searched[filter] = i + 1
			return next.Message, nil
		}
	}
	r.searched[filter] = len(r.records)
	return m, r.changed.Next()
}

// describe returns a line for each message.
func (r *recorder) describe() (lines []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range r.records {
		line := fmt.Sprintf("%q: %.80q", m.TopicName, m.Payload)
		if m.Publisher != "" {
			line += fmt.Sprintf(" from %q", m.Publisher)
		}
		if m.taken {
			line += " (returned before)"
		}
		lines = append(lines, line)
	}
	return lines
}
