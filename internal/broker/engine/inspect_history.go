package engine

import (
	"errors"
	"io"
	"net"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/packets"
)

func (s *Session) ensureHistory() *monitor.LiveHistory {
	if s.history.Load() == nil {
		s.history.CompareAndSwap(nil, new(monitor.LiveHistory))
	}
	return s.history.Load()
}

// recordRefusal remembers and traces that a subscription was refused or revoked. The caller holds
// no lock, because err may come from user code.
func (s *Session) recordRefusal(filter string, code packets.ReasonCode, err error) {
	r := monitor.RefusedSubscription{
		TopicFilter: monitor.Shorten(filter), ReasonCode: code,
		Reason: monitor.Shorten(err.Error()),
		At:     time.Now(),
	}
	s.traceRefusal(&r)
	s.ensureHistory().AddRefusal(r)
}

// refusals returns the refused filters that the session still lacks. The caller holds s.mu.
func (s *Session) refusals() []monitor.RefusedSubscription {
	return s.history.Load().Refusals(func(filter string) bool { return s.subs.Get(filter) != nil })
}

// recordEnd lets the session remember its connection, and traces the end. It is called
// before the connection is detached.
func (c *Conn) recordEnd(end *connEnd) {
	c.traceEnd(end)
	if !c.established {
		return
	}
	s := c.s
	f := endedConn{ConnFacts: c.facts()}
	f.EndedBecause = end.String()
	if c.b.access.HasAuthorizer() {
		f.principal = c.who.Load().principal
	}
	s.lock()
	defer s.unlock()
	if s.conn == c || s.conn == nil {
		s.lastConn = &f
	}
}

// Histories returns what this node remembers of the sessions that it no longer has.
func (r *Sessions) Histories() *monitor.Histories { return &r.histories }

// beginning says when and how this node has got the session.
func (s *Session) beginning() monitor.Beginning {
	return monitor.Beginning{At: s.b.clock.Show(s.created), Cause: s.began}
}

// leaveHistory describes a session that ends on this node. The caller holds s.mu, and calls
// remember afterwards.
func (s *Session) leaveHistory(moved bool) (remember func()) {
	var h monitor.History
	var remote net.Addr
	own := s.history.Load()
	h.Drops = own.DropCounts()
	switch {
	case s.lastConn == nil && s.expiry == 0: // its CONNECT was refused
		return func() {}
	case !moved:
		h.End = &monitor.End{
			At: s.b.clock.Show(s.b.Nano()), Cause: monitor.EndedReplaced,
			DisconnectReason: s.connFacts().EndedBecause, Refused: s.refusals(),
		}
		h.End.Client, remote = s.summary()
		switch {
		case own.IsDeleted():
			h.End.Cause = monitor.EndedDeleted
		case s.expiry == 0:
			h.End.Cause = monitor.EndedWithConnection
		case s.remainingExpiry() <= 0:
			h.End.Cause = monitor.EndedExpired
		}
	case s.began != monitor.BeganMoved && s.b.cluster != nil:
		h.Beginning = new(s.beginning())
		h.Beginning.MembershipIndex = s.b.cluster.AppliedIndex()
	}
	return func() {
		if remote != nil { // its methods may be user code
			s.b.guard.Call(func() { h.End.Client.Address = remote.String() })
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
		return monitor.Shorten(end.err.Error() + ": " + end.reason)
	}
	return monitor.Shorten(end.err.Error())
}
