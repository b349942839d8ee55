package engine

import (
	"net"
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// The record of a hibernating session never leaves the process, so its encoding is no format. A new
// field of Session must be in the record, or keep the session live; see Session.isIdle.

// recordHead is the start of a record. It has what a pass over all sessions needs.
type recordHead struct {
	size   core.Size       // of the queue
	limit  fsm.QueueLimits // those of the session's user
	listed int             // the part of size.Bytes that is Listed
	subs   int             // the number of subscriptions
	tenant string          // of the session's limits.Account
	position
	arrivedAt int64 // see firstArrival
	hasLogin  bool  // see Session.hasLogin
}

func (h *recordHead) code(c *codec.Coder) {
	codec.Numbers(c, &h.size.Len, &h.size.Bytes, &h.listed, &h.subs)
	codec.Numbers(c, &h.limit.Messages, &h.limit.Bytes)
	c.Strings(&h.tenant)
	codec.Numbers(c, &h.lastBroadcast)
	codec.Numbers(c, &h.rightsStamp)
	c.Flags(&h.hasPosition, &h.mayCheck, &h.hasLoss, &h.hasLogin)
	codec.Numbers(c, &h.arrivedAt)
}

func readHead(record string) (h recordHead) {
	h.code(&codec.Coder{Reader: codec.NewStringReader(record)})
	return h
}

// references has what a hibernating session keeps beside its record, because it cannot be encoded.
// Without an Authorizer, few sessions have any.
type references struct {
	principal    *access.Principal // see lastPrincipal
	restrictions *access.Restrictions
	history      *monitor.LiveHistory
	extras       *sessionExtras
	remote       net.Addr   // unless it is a TCP address
	conn         *core.Conn // see core.Idle
}

// forgetPrincipal keeps only the name of a principal that the Authenticator finds again.
func (s *Session) forgetPrincipal() {
	if p := s.lastPrincipal(); p != nil && p.IsFindable && s.b.access.FindsPrincipals() {
		s.lastConn.findAs = new(p.StoredName())
		s.lastConn.principal = nil
	}
}

// takeReferences moves the references out of a session that starts to
// hibernate.
func (s *Session) takeReferences(queue *core.Idle) references {
	s.place.forgetOffer() // see isIdle
	s.releaseExtras()
	refs := references{
		principal: s.lastPrincipal(), restrictions: s.restrictions, history: s.history.Load(),
		extras: s.extras, conn: queue.Conn,
	}
	if f := s.lastConn; f != nil {
		if _, isTCP := f.Remote.(*net.TCPAddr); !isTCP {
			refs.remote = f.Remote
		}
	}
	s.restrictions, s.extras = nil, nil
	return refs
}

// giveTo undoes takeReferences for a session that wakes. refs may be nil.
func (refs *references) giveTo(s *Session) {
	if refs == nil {
		return
	}
	s.restrictions, s.extras = refs.restrictions, refs.extras
	s.queue.ResumeConn(refs.conn)
	refs.describe(s)
}

// describe is giveTo for a copy of the session, which gets only what it can share.
func (refs *references) describe(s *Session) {
	if refs == nil {
		return
	}
	s.history.Store(refs.history)
	if s.lastConn != nil {
		s.lastConn.principal = refs.principal
	}
	if refs.remote != nil {
		s.lastConn.Remote = refs.remote
	}
}

// ensureHistory returns nil if refs is nil.
func (refs *references) ensureHistory() *monitor.LiveHistory {
	if refs == nil {
		return nil
	}
	if refs.history == nil {
		refs.history = new(monitor.LiveHistory)
	}
	return refs.history
}

// putRecord replaces a session by its record. The caller holds s.mu and r.mu.
func (r *Sessions) putRecord(s *Session, queue *core.Idle) {
	s.forgetPrincipal()
	c := codec.Coder{Buf: make([]byte, 0, 256)}
	head := recordHead{
		size: queue.Paged.Size, tenant: s.charge.Account().Tenant(), position: s.position(),
		listed: queue.Paged.Listed, subs: s.subs.Len(),
		limit: s.creator.get().Queue, arrivedAt: queue.Paged.ArrivedAt, hasLogin: s.hasLogin(),
	}
	head.code(&c)
	s.code(&c, queue)
	for sub := range s.subs.All() {
		c.Buf = sub.stored().Append(c.Buf)
		c.Buf = codec.AppendBool(c.Buf, s.restrictions.Suspends(sub.filter))
	}
	r.records.Put(s.clientID, string(c.Buf))
	delete(r.live, s.clientID)
	if refs := s.takeReferences(queue); refs != (references{}) {
		r.references[s.clientID] = new(refs)
	}
}

// readRecord returns the session of a record, in PhaseAsleep and without its references, and
// recordHead.tenant.
func (b *Broker) readRecord(id, record string) (_ *Session, tenant string) {
	s := b.blankSession()
	return s, b.readInto(s, id, record, false).tenant
}

// readInto is readRecord for a Session that nobody else has. With isBrief it leaves out the
// subscriptions, unless the size of the queue depends on them.
func (b *Broker) readInto(s *Session, id, record string, isBrief bool) (head recordHead) {
	c := codec.Coder{Reader: codec.NewStringReader(record)}
	head.code(&c)
	*s = Session{b: b, place: s.place, clientID: strings.Clone(id), phase: PhaseAsleep}
	s.inAbsent.Store(true)
	s.lastBroadcast = head.lastBroadcast
	s.rightsStamp = head.rightsStamp
	s.hasPosition = head.hasPosition
	general := b.limits.Load()
	s.limits = b.limits.Renew(general, general.Queue().With(head.limit))
	s.initQueue()
	queue := core.Idle{Paged: core.Paged{
		Size: head.size, Listed: head.listed, ArrivedAt: head.arrivedAt,
	}}
	s.code(&c, &queue)
	s.queue.ResumeIdle(&queue)
	for wanted := !isBrief || s.lags(); wanted && c.Reader.More(); {
		sub, _ := b.readSubscription(id, c.Reader) // the session has had it, so it is valid
		sub.s = s
		s.subs.Put(sub)
		if c.Reader.Bool() {
			s.restrictions = s.restrictions.With(sub.filter, access.Suspension)
		}
	}
	s.several.Store(s.subs.Len() > 1)
	s.charge = limits.AsleepCharge(s.subs.Len(), head.size.Bytes, head.listed)
	return head
}

// code writes or reads the fields of a session, except for its subscriptions.
func (s *Session) code(c *codec.Coder, queue *core.Idle) {
	codec.Numbers(c, &s.number)
	s.place.code(c)
	codec.Numbers(c, &s.created, &s.expiresAt, &s.disconnectedAt)
	codec.Numbers(c, &s.expiry)
	codec.Numbers(c, &s.began)
	c.Flags(&s.durable, &s.resumed)
	queue.Code(c)
	s.queue.code(c)
	creator := s.creator.get()
	c.Flags(&creator.Known, &creator.Guest)
	c.Strings(&creator.Name, &creator.Tenant)
	codec.Numbers(c, &creator.Queue.Messages, &creator.Queue.Bytes)
	s.creator.set(creator)
	if codec.Pointer(c, &s.lastConn) {
		s.lastConn.code(c)
	}
}

func (f *endedConn) code(c *codec.Coder) {
	f.Code(c)
	if codec.Pointer(c, &f.findAs) {
		c.Strings(f.findAs)
	}
}
