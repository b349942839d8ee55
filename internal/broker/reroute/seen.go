package reroute

import (
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/state/session"
)

// Seen has the messages that a session had when it was restored, or has got from the failed node
// since. A copy of one may still arrive after the client has acknowledged the message, when the
// queue no longer has it. A nil Seen is empty.
type Seen struct {
	until int64 // Unix nanoseconds; no copy arrives later
	ids   map[session.ID]struct{}
	// filters has the TopicFilters for which the session has got a message since it was restored,
	// if each subscription gets a copy of its own.
	filters map[session.ID][]string
	// watermarks has, for each stream, the last message that the failed node had handled.
	watermarks map[stream]uint64
}

// stream identifies the messages that one publisher sent through one node. They reach every other
// node in order.
type stream struct {
	origin    uint64
	publisher string
}

// NewSeen returns an empty Seen that is needed until a time in Unix nanoseconds.
func NewSeen(until int64) *Seen { return &Seen{until: until, ids: make(map[session.ID]struct{})} }

// Left returns how long the Seen is still needed, or 0.
func (s *Seen) Left(now int64) time.Duration {
	if s == nil || now > s.until {
		return 0
	}
	return time.Duration(s.until-now) + 1
}

// Len returns the number of messages.
func (s *Seen) Len() int {
	if s == nil {
		return 0
	}
	return len(s.ids)
}

// Add records a message. filter is "" unless each subscription gets a copy of its own.
func (s *Seen) Add(id session.ID, filter string) {
	s.ids[id] = struct{}{}
	if filter == "" {
		return
	}
	if s.filters == nil {
		s.filters = make(map[session.ID][]string)
	}
	s.filters[id] = append(s.filters[id], filter)
}

// RaiseWatermark records that the failed node had handled a message, and so all earlier ones of its
// stream. If the session lacks such a message, the client has acknowledged it, or it was published
// before the subscription.
func (s *Seen) RaiseWatermark(m *session.Message) {
	if s.watermarks == nil {
		s.watermarks = make(map[stream]uint64)
	}
	key := stream{m.ID.Origin, m.Publisher}
	s.watermarks[key] = max(s.watermarks[key], m.ID.Number)
}

// Has reports whether Add has recorded a message.
func (s *Seen) Has(id session.ID) bool {
	if s == nil {
		return false
	}
	_, seen := s.ids[id]
	return seen
}

// IsBelowWatermark reports whether the failed node had handled a message that was on its way there.
func (s *Seen) IsBelowWatermark(m *session.Message) bool {
	return s != nil && m.Publisher != "" &&
		m.ID.Number <= s.watermarks[stream{m.ID.Origin, m.Publisher}]
}

// IsForFurtherSubscription reports whether the session has got a message since it was restored, but
// only for other subscriptions.
func (s *Seen) IsForFurtherSubscription(e *session.Entry, filter string) bool {
	if s == nil || e.Share != "" {
		return false
	}
	filters := s.filters[e.Msg.ID]
	return len(filters) > 0 && !slices.Contains(filters, filter)
}
