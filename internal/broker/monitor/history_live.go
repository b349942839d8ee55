package monitor

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// LiveHistory is what has gone wrong for a session that is on this node. Most sessions never get
// one. It has a lock of its own, because drops are reported with and without that of the session.
// The methods that read it accept nil.
type LiveHistory struct {
	mu      sync.Mutex
	drops   []DropCount
	refused []RefusedSubscription // the oldest first
	deleted atomic.Bool           // an operator ends the session
}

// maxRefused is how many refused subscriptions a session remembers, and maxRemembered how many
// bytes of a topic or an error.
const (
	maxRefused    = 8
	maxRemembered = 1024
)

// Shorten returns a copy of the start of a text.
func Shorten(text string) string {
	if len(text) > maxRemembered {
		return strings.ToValidUTF8(text[:maxRemembered], "") + "…"
	}
	return strings.Clone(text)
}

// addDrop counts a dropped message.
func (h *LiveHistory) addDrop(reason, topic string) {
	now := time.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	i := slices.IndexFunc(h.drops, func(d DropCount) bool {
		return d.Reason == reason
	})
	if i < 0 {
		i = len(h.drops)
		h.drops = append(h.drops, DropCount{Reason: reason})
	}
	d := &h.drops[i]
	d.Count++
	d.LastAt = now
	if d.LastTopic != topic {
		d.LastTopic = Shorten(topic) // the topic shares its memory with the payload
	}
}

// AddRefusal remembers a refusal, in place of an earlier one of the same filter.
func (h *LiveHistory) AddRefusal(r RefusedSubscription) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.refused = slices.DeleteFunc(h.refused, func(old RefusedSubscription) bool {
		return old.TopicFilter == r.TopicFilter
	})
	h.refused = append(h.refused[max(0, len(h.refused)+1-maxRefused):], r)
}

// MarkDeleted records that an operator ends the session.
func (h *LiveHistory) MarkDeleted() { h.deleted.Store(true) }

// IsDeleted reports whether MarkDeleted was called.
func (h *LiveHistory) IsDeleted() bool { return h != nil && h.deleted.Load() }

// TotalDropped returns the number of dropped messages.
func (h *LiveHistory) TotalDropped() uint64 {
	if h == nil {
		return 0
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return TotalDrops(h.drops)
}

// DropCounts returns the drops by reason.
func (h *LiveHistory) DropCounts() []DropCount {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.drops)
}

// Refusals returns the refusals of those filters to which the client is not subscribed now.
func (h *LiveHistory) Refusals(isSubscribed func(filter string) bool) []RefusedSubscription {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	var refused []RefusedSubscription
	for _, r := range h.refused {
		if !isSubscribed(r.TopicFilter) {
			refused = append(refused, r)
		}
	}
	return refused
}

// DroppedSince returns the reason for which a message of a topic was dropped since a time, or "".
func (h *LiveHistory) DroppedSince(topic string, since time.Time) string {
	for _, d := range h.DropCounts() {
		if d.LastTopic == topic && !d.LastAt.Before(since) {
			return d.Reason
		}
	}
	return ""
}
