package modeltest

import (
	"fmt"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// SendResult is what shoal.Broker.Send has returned.
type SendResult string

// The values of SendResult. Any other one is wrong.
const (
	Taken        SendResult = "nil"
	NoSession    SendResult = "no session"
	NotConnected SendResult = "not connected"
	WrongTenant  SendResult = "invalid argument"
	Denied       SendResult = "not authorized"
	TooLarge     SendResult = "too large"
	HalfFull     SendResult = "quota exceeded"
	StillWaiting SendResult = "deadline exceeded"
)

// sendAhead is how many messages a client may be behind without Send waiting for it.
const sendAhead = 200

// SendMayWait reports whether a message for a client may have to wait until that acknowledges.
func (m *Model) SendMayWait(client string) bool {
	s := m.sessions[client]
	return s != nil && s.conn != nil && (m.mayBeHalfFull(s) || m.mostQueued(s) >= sendAhead)
}

func (m *Model) mayBeHalfFull(s *session) bool {
	return m.options.QueuedMessages > 0 && m.mostQueued(s) >= m.options.QueuedMessages/2
}

// SentTo judges a call of Send that has started now, and returned at a later time. tenant is the
// one whose prefix the topic has had.
func (m *Model) SentTo(client, tenant string, p *packets.Publish, result SendResult, returned time.Time) error {
	msg := &message{Publish: *p, tenant: tenant, isDirect: true, at: span{m.now, later(returned, m.soon().latest)}}
	s := m.sessions[client]
	if !m.maySendReturn(s, msg, result) {
		return fmt.Errorf("wrong result of Send: %s, for %s", result, client)
	}
	if result == Taken || result == StillWaiting { // another node may learn too late that the call has ended
		m.add(s, &delivery{msg: msg, qos: p.QoS, retain: p.Retain, optional: result == StillWaiting})
	}
	return nil
}

func (m *Model) maySendReturn(s *session, msg *message, result SendResult) bool {
	mayBeGone := s == nil || s.conn == nil && !msg.at.latest.Before(s.endsAt().earliest)
	switch {
	case result == NoSession:
		return mayBeGone
	case s == nil:
		// The broker ends a session a moment after its connection.
		return m.IsRecovering() && (result == NotConnected || result == WrongTenant)
	case msg.tenant != s.tenant:
		return result == WrongTenant
	case s.conn == nil && msg.QoS == 0:
		return result == NotConnected
	case s.conn != nil && !s.conn.takes(msg):
		return result == TooLarge
	case s.conn != nil && !m.mayRead(s.id, msg.TopicName):
		return result == Denied
	case result == HalfFull:
		return s.conn == nil && m.mayBeHalfFull(s)
	case result == StillWaiting:
		return m.SendMayWait(s.id)
	}
	isHalfFull := m.options.QueuedMessages > 0 && m.leastQueued(s) >= m.options.QueuedMessages/2
	hasWaited := msg.at.latest.After(m.soon().latest) // messages may have expired meanwhile
	return result == Taken && (!isHalfFull || hasWaited)
}
