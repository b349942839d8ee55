package modeltest

import (
	"errors"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// With Options.TellsLoss, a session that has dropped a message of QoS 1 or 2 is not present at its
// next CONNECT, and goes on all the same. Its client may repeat its open exchanges or forget them.

// loss is what a session has to tell its client.
type loss uint8

const (
	noLoss loss = iota
	untold
	told // a CONNACK has told it, and the client has sent no packet since
)

// ErrUnknowable means that the model cannot tell from a packet what the broker has done, and so can
// judge nothing further.
var ErrUnknowable = errors.New("the model cannot follow the broker any further")

// moveTime is how long after a CONNACK the session's former node may still take it for its own.
const moveTime = 5 * time.Millisecond

// noteDrop records a drop of QoS 1 or 2. The former node of a session keeps queueing until it knows
// that the move has succeeded. If its queue is full, it counts a drop, although the new node has
// had the message too. So a drop in that moment may or may not be a loss.
func (m *Model) noteDrop(s *session) {
	if s.conn != nil && m.now.Sub(s.conn.since) < moveTime {
		s.hasDoubtfulLoss = true
	} else {
		s.loss = untold
	}
}

// judgeLoss judges the Session Present of a session that still exists or may exist. It reports
// whether the CONNACK tells of a loss.
func (m *Model) judgeLoss(s *session, p *packets.Connect, ack *packets.ConnAck) (bool, error) {
	// A crash may lose the report of a drop, or the record that the client has been told.
	mayHaveLoss := s.loss != noLoss || s.hasDoubtfulLoss || m.options.TellsLoss && s.crashed
	switch {
	case p.ProtocolVersion == packets.V31:
	case ack.SessionPresent && s.loss != noLoss:
		return false, errors.New("session present: it has lost a message")
	case ack.SessionPresent || !mayHaveLoss:
		s.hasDoubtfulLoss = false
		return false, nil
	case m.mayHaveExpired(s):
		return false, ErrUnknowable
	}
	if s.loss == untold {
		s.loss = told
	}
	return mayHaveLoss, nil
}

// confirmLoss is called for the first packet on a connection that was told of a loss. From now on
// the identifiers of the client's earlier messages count only on this connection, and with DUP.
func (s *session) confirmLoss() {
	if s.loss == told {
		s.loss = noLoss
	}
	if s.conn != nil && s.conn.seemsNew && s.conn.former == nil {
		s.conn.former, s.received = s.received, make(map[uint16]bool)
	}
}

// takeFormer reports whether an identifier is that of an exchange from before Session Present 0,
// and has not been used since.
func (c *connection) takeFormer(id uint16) bool {
	found := c.former[id]
	delete(c.former, id)
	return found
}

// MayRepeat reports whether a client that has kept its state may go on with an exchange after
// Session Present 0.
func (m *Model) MayRepeat(client string, id uint16) bool {
	s := m.sessions[client]
	return s.conn.former[id] || s.conn.seemsNew && s.conn.former == nil && s.received[id]
}

// CheckKick judges the end of a connection with Quota exceeded. The model cannot tell which of the
// client's last packets the broker has read, so the result is never nil.
func (m *Model) CheckKick(client string) error {
	if s := m.sessions[client]; s == nil || s.loss == noLoss && !s.hasDoubtfulLoss {
		return errors.New("needless disconnect: " + client + " has lost nothing")
	}
	return ErrUnknowable
}
