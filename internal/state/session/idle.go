package session

import "github.com/shoalmq/shoal/internal/base/codec"

// Idle is all that a Session must remember while it has no connection, no entry in memory and no
// open exchange.
type Idle struct {
	Last, Stored     uint64
	Held, HasNewQoS2 bool
	HasLoss          bool
	Paged            Paged // its From is 0 if the queue is empty
	// Conn is the last connection if that had a Maximum Packet Size, and otherwise nil; see Detach.
	Conn *Conn
}

// Idle returns the state of the Session. ok is false if it is not idle.
func (s *Session) Idle() (idle Idle, ok bool) {
	if s.attached || s.out.n > 0 || s.Reserved() > 0 || s.in.count() > 0 || s.locking.open ||
		s.pacing != nil && len(s.pacing.discarded) > 0 ||
		s.paged != nil && len(s.paged.Groups) > 0 {
		return idle, false
	}
	idle = Idle{Last: s.seq, Stored: s.stored, Held: s.held, HasNewQoS2: s.hasNewQoS2}
	idle.HasLoss = s.hasLoss
	if s.paged != nil {
		idle.Paged = *s.paged
	}
	if s.conn.MaximumPacketSize != 0 {
		idle.Conn = new(s.conn)
	}
	return idle, true
}

// ResumeIdle makes a new Session continue the one that has returned idle, except for its Conn.
func (s *Session) ResumeIdle(idle *Idle) {
	s.seq = idle.Last
	s.Hold(idle.Held, idle.Stored)
	s.hasNewQoS2 = idle.HasNewQoS2
	s.hasLoss = idle.HasLoss
	if idle.Paged.From != 0 {
		s.ResumeRange(new(idle.Paged))
	}
}

// ResumeConn is ResumeIdle for Idle.Conn, which may be nil.
func (s *Session) ResumeConn(c *Conn) {
	if c != nil {
		s.activate().conn = *c
	}
}

// Code writes or reads idle for a record in the same process, except for Paged.Size,
// Paged.Listed, Paged.ArrivedAt and Conn.
func (idle *Idle) Code(c *codec.Coder) {
	codec.Numbers(c, &idle.Last, &idle.Stored)
	c.Flags(&idle.Held, &idle.HasNewQoS2, &idle.HasLoss)
	if p := &idle.Paged; c.Has(p.From != 0) {
		codec.Numbers(c, &p.From, &p.Through)
		codec.Numbers(c, &p.FirstExpiry)
	}
}
