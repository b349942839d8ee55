package modeltest

import (
	"errors"

	"github.com/shoalmq/shoal/packets"
)

// With Options.TellsLoss, a session that has dropped a message of QoS 1 or 2 is not present at its
// next CONNECT, and goes on all the same.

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

// judgeLoss judges the Session Present of a session that still exists or may exist. It reports
// whether the CONNACK tells of a loss.
func (m *Model) judgeLoss(s *session, p *packets.Connect, ack *packets.ConnAck) (bool, error) {
	// A crash may lose the report of a drop, or the record that the client has been told.
	mayHaveLoss := s.loss != noLoss || m.options.TellsLoss && s.crashed
	switch {
	case p.ProtocolVersion == packets.V31:
	case ack.SessionPresent && s.loss != noLoss:
		return false, errors.New("session present: it has lost a message")
	case ack.SessionPresent || !mayHaveLoss:
		return false, nil
	case m.mayHaveExpired(s):
		return false, ErrUnknowable
	default:
		clear(s.received) // [MQTT-3.2.2-5]
		for _, d := range s.deliveries {
			if d.state == released {
				d.state = done
				d.changed = m.now
			}
		}
	}
	if s.loss == untold {
		s.loss = told
	}
	return mayHaveLoss, nil
}

// CheckKick judges the end of a connection with Quota exceeded. The model cannot tell which of the
// client's last packets the broker has read, so the result is never nil.
func (m *Model) CheckKick(client string) error {
	if s := m.sessions[client]; s == nil || s.loss == noLoss {
		return errors.New("needless disconnect: " + client + " has lost nothing")
	}
	return ErrUnknowable
}
