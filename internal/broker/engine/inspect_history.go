package engine

import (
	"errors"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/view"
	"github.com/shoalmq/shoal/packets"
)

// history is what has gone wrong for a session on this node. Most sessions never get one. It has a
// lock of its own, because drops are reported with and without that of the session. The methods
// that read it accept nil.
type history struct {
	mu      sync.Mutex
	drops   []view.DropCount
	refused []view.RefusedSubscription // the oldest first
	deleted atomic.Bool                // an operator ends the session
}

// maxRefused is how many refused subscriptions a session remembers, and maxRemembered how many
// bytes of a topic or an error.
const (
	maxRefused    = 8
	maxRemembered = 1024
)

// remembered returns a copy of the beginning of a text.
func remembered(text string) string {
	if len(text) > maxRemembered {
		return strings.ToValidUTF8(text[:maxRemembered], "") + "…"
	}
	return strings.Clone(text)
}

func (s *Session) ensureHistory() *history {
	if s.history.Load() == nil {
		s.history.CompareAndSwap(nil, new(history))
	}
	return s.history.Load()
}

// recordDrop counts a dropped message for its session, and traces it. The caller may hold any lock
// of a session.
func (b *Broker) recordDrop(e *metrics.DroppedEvent) {
	b.traceDrop(e)
	if e.ClientID == "" || e.Reason == metrics.DropSessionEnded {
		return
	}
	if h := b.sessions.historyOf(e.ClientID); h != nil {
		h.addDrop(string(e.Reason), e.TopicName)
	}
}

// addDrop counts a dropped message.
func (h *history) addDrop(reason, topic string) {
	now := time.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	i := slices.IndexFunc(h.drops, func(d view.DropCount) bool {
		return d.Reason == reason
	})
	if i < 0 {
		i = len(h.drops)
		h.drops = append(h.drops, view.DropCount{Reason: reason})
	}
	d := &h.drops[i]
	d.Count++
	d.LastAt = now
	if d.LastTopic != topic {
		d.LastTopic = remembered(topic) // the topic shares its memory with the payload
	}
}

// recordRefusal remembers and traces that a subscription was refused or revoked. The caller holds
// no lock, because err may come from user code.
func (s *Session) recordRefusal(filter string, code packets.ReasonCode, err error) {
	r := view.RefusedSubscription{
		TopicFilter: remembered(filter), ReasonCode: code, Reason: remembered(err.Error()),
		At: time.Now(),
	}
	s.traceRefusal(&r)
	s.ensureHistory().addRefusal(r)
}

// addRefusal remembers a refusal, in place of an earlier one of the same filter.
func (h *history) addRefusal(r view.RefusedSubscription) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.refused = slices.DeleteFunc(h.refused, func(old view.RefusedSubscription) bool {
		return old.TopicFilter == r.TopicFilter
	})
	h.refused = append(h.refused[max(0, len(h.refused)+1-maxRefused):], r)
}

// markDeleted records that an operator ends the session.
func (h *history) markDeleted() { h.deleted.Store(true) }

// isDeleted reports whether markDeleted was called.
func (h *history) isDeleted() bool { return h != nil && h.deleted.Load() }

// totalDropped returns the number of dropped messages.
func (h *history) totalDropped() uint64 {
	if h == nil {
		return 0
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return view.TotalDrops(h.drops)
}

// dropCounts returns the drops by reason.
func (h *history) dropCounts() []view.DropCount {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.drops)
}

// refusals returns the refusals of those filters to which the client is not subscribed now.
func (h *history) refusals(isSubscribed func(filter string) bool) []view.RefusedSubscription {
	if h == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	var refused []view.RefusedSubscription
	for _, r := range h.refused {
		if !isSubscribed(r.TopicFilter) {
			refused = append(refused, r)
		}
	}
	return refused
}

// droppedSince returns the reason for which a message of a topic was dropped since a time, or "".
func (h *history) droppedSince(topic string, since time.Time) string {
	for _, d := range h.dropCounts() {
		if d.LastTopic == topic && !d.LastAt.Before(since) {
			return d.Reason
		}
	}
	return ""
}

// recordConnect is called for a well-formed CONNECT.
func (c *Conn) recordConnect(p *packets.Connect) {
	c.cleanStart = p.CleanStart
	c.isTLS = hasTLS(c.nc)
	c.traceConnect(p)
}

// recordEnd lets the session remember its connection, and traces the end. It is called
// before the connection is detached.
func (c *Conn) recordEnd(end *connEnd) {
	c.traceEnd(end)
	if !c.established {
		return
	}
	s := c.s
	f := c.facts()
	f.endedBecause = end.String()
	if c.b.access.Authorize != nil {
		f.principal = c.who.Load().principal
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn == c || s.conn == nil {
		s.lastConn = &f
	}
}

// Histories returns what this node remembers of the sessions that it no longer has.
func (r *Sessions) Histories() *view.Histories { return &r.histories }

// Beginning says when and how this node has got the session.
func (s *Session) Beginning() view.Beginning {
	return view.Beginning{At: s.b.clock.Show(s.created), Cause: s.began}
}

// leaveHistory describes a session that ends on this node. The caller holds s.mu, and calls
// remember afterwards.
func (s *Session) leaveHistory(moved bool) (remember func()) {
	var h view.History
	var remote net.Addr
	own := s.history.Load()
	h.Drops = own.dropCounts()
	switch {
	case s.lastConn == nil && s.expiry == 0: // its CONNECT was refused
		return func() {}
	case !moved:
		h.End = &view.End{
			At: s.b.clock.Show(s.b.Nano()), Cause: view.EndedReplaced,
			DisconnectReason: s.connFacts().endedBecause,
		}
		h.End.Client, remote = s.summary()
		switch {
		case own.isDeleted():
			h.End.Cause = view.EndedDeleted
		case s.expiry == 0:
			h.End.Cause = view.EndedWithConnection
		case s.remainingExpiry() <= 0:
			h.End.Cause = view.EndedExpired
		}
	case s.began != view.BeganMoved && s.b.cluster != nil:
		h.Beginning = new(s.Beginning())
		h.Beginning.MembershipIndex = s.b.cluster.AppliedIndex()
	}
	return func() {
		if remote != nil { // its methods may be user code
			s.b.Guard(func() { h.End.Client.Address = remote.String() })
		}
		s.b.sessions.histories.Add(s.clientID, &h)
	}
}

// String says in plain English why a connection has ended.
func (end *connEnd) String() string {
	switch {
	case end.err == nil:
		return "the client sent DISCONNECT"
	case errors.Is(end.err, io.EOF):
		return "the client closed the connection without DISCONNECT"
	case end.code == packets.KeepAliveTimeout:
		return "the client sent nothing for one and a half times its Keep Alive"
	case end.reason != "" && end.reason != errs.ReasonStringOf(end.err):
		return remembered(end.err.Error() + ": " + end.reason)
	}
	return remembered(end.err.Error())
}
