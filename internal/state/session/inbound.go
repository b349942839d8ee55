package session

import "slices"

// Begin counts a PUBLISH of QoS 1 or 2 that is not a duplicate. It returns false if the client
// has more unacknowledged messages than the Receive Maximum allows [MQTT-3.3.4-9].
func (s *Session) Begin() bool {
	s.inWindow++
	return int(s.inWindow) <= s.limits.ReceiveMaximum
}

// HasFullWindowOfQoS2 reports whether the client has as many QoS 2 messages without a PUBREL as the
// Receive Maximum allows.
func (s *Session) HasFullWindowOfQoS2() bool { return s.in.count() >= s.limits.ReceiveMaximum }

// Room returns how many more messages Begin would allow.
func (s *Session) Room() int { return max(0, s.limits.ReceiveMaximum-int(s.inWindow)) }

// BeginMore is Begin for n messages for which there was space.
func (s *Session) BeginMore(n int) { s.inWindow += int32(n) } //nolint:gosec // n is at most Room

// Finish undoes one Begin, when PUBACK, PUBCOMP, or a PUBREC with an error is sent.
func (s *Session) Finish() { s.inWindow = max(0, s.inWindow-1) }

// inbound has the packet identifiers that the client uses for its QoS 2 messages.
type inbound struct {
	ids    idSet
	open   idSet          // those among ids whose messages some recipients do not have yet
	tokens map[uint16]any // nil until one is set
}

// count returns the number of identifiers. in may be nil.
func (in *inbound) count() int {
	if in == nil {
		return 0
	}
	return in.ids.n
}

func (s *Session) ensureInbound() *inbound {
	if s.in == nil {
		s.in = new(inbound)
	}
	return s.in
}

// Pending reports whether a QoS 2 PUBLISH with this packet identifier was received and not yet
// released. Then another PUBLISH with it is a duplicate, and must not be published again
// [MQTT-4.3.3-10]. token is the last value that SetToken or ReserveID has attached.
func (s *Session) Pending(id uint16) (token any, duplicate bool) {
	if s.in == nil || !s.in.ids.has(id) {
		return nil, false
	}
	return s.in.tokens[id], true
}

// ReserveID records the packet identifier of a QoS 2 PUBLISH that is still being delivered to its
// recipients. Pending returns it, but it is not logged, and Unreleased does not return it, until
// Receive is called.
func (s *Session) ReserveID(id uint16, token any) {
	if in := s.ensureInbound(); in.ids.add(id) {
		in.open.add(id)
		s.SetToken(id, token)
	}
}

// Open returns how many identifiers are reserved.
func (s *Session) Open() int {
	if s.in == nil {
		return 0
	}
	return s.in.open.n
}

// Receive records the packet identifier of a QoS 2 PUBLISH that all recipients have.
func (s *Session) Receive(id uint16) {
	if in := s.ensureInbound(); in.ids.add(id) || in.open.remove(id) {
		s.log.Received(id)
	}
}

// SetToken attaches a value of the caller to a packet identifier.
func (s *Session) SetToken(id uint16, token any) {
	if s.in == nil || !s.in.ids.has(id) {
		return
	}
	if s.in.tokens == nil {
		s.in.tokens = make(map[uint16]any)
	}
	s.in.tokens[id] = token
}

// Release releases a packet identifier, after PUBREL or because the message was refused. It
// reports whether the identifier was in use [MQTT-4.3.3-11].
func (s *Session) Release(id uint16) bool {
	if s.in == nil || !s.in.remove(id) {
		return false
	}
	s.log.Completed(id)
	return true
}

func (in *inbound) remove(id uint16) bool {
	if in.tokens != nil {
		delete(in.tokens, id)
	}
	in.open.remove(id)
	return in.ids.remove(id)
}

// UnreserveID releases a reserved packet identifier without logging it, because it is not known
// whether the recipients have the message. It reports whether the identifier was reserved.
func (s *Session) UnreserveID(id uint16) bool {
	return s.in != nil && s.in.open.has(id) && s.in.remove(id)
}

// received returns the packet identifiers that were received and not released, except for reserved
// ones.
func (s *Session) received() []uint16 {
	if s.in == nil {
		return []uint16{}
	}
	return slices.DeleteFunc(s.in.ids.all(), s.in.open.has)
}

// Unreleased returns the packet identifiers that were received and not released, except for
// reserved ones, in no order. LossID is among them if the session has that mark.
func (s *Session) Unreleased() []uint16 {
	if s.hasLoss {
		return append(s.received(), LossID)
	}
	return s.received()
}

// ResumeReceived restores a packet identifier, as Resume restores entries.
func (s *Session) ResumeReceived(id uint16) {
	if id == LossID {
		s.hasLoss = true
		return
	}
	s.ensureInbound().ids.add(id)
}
