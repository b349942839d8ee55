package session

// Begin counts a PUBLISH of QoS 1 or 2 that is not a duplicate. It returns false if the client
// has more unacknowledged messages than the Receive Maximum allows [MQTT-3.3.4-9].
func (s *Session) Begin() bool {
	s.inWindow++
	return int(s.inWindow) <= s.limits.ReceiveMaximum
}

// HasFullWindowOfQoS2 reports whether the client has as many QoS 2 messages without a PUBREL as the
// Receive Maximum allows.
func (s *Session) HasFullWindowOfQoS2() bool { return len(s.in) >= s.limits.ReceiveMaximum }

// Room returns how many more messages Begin would allow.
func (s *Session) Room() int { return max(0, s.limits.ReceiveMaximum-int(s.inWindow)) }

// BeginMore is Begin for n messages for which there was room.
func (s *Session) BeginMore(n int) { s.inWindow += int32(n) } //nolint:gosec // n is at most Room

// Finish undoes one Begin, when PUBACK, PUBCOMP, or a PUBREC with an error is sent.
func (s *Session) Finish() { s.inWindow = max(0, s.inWindow-1) }

// received is a packet identifier that the client uses for a QoS 2 message.
type received struct {
	token any
	open  bool // some recipients do not have the message yet
}

// Pending reports whether a QoS 2 PUBLISH with this packet identifier was received and not yet
// released. Then another PUBLISH with it is a duplicate, and must not be published again
// [MQTT-4.3.3-10]. token is the last value that SetToken or ReserveID has attached.
func (s *Session) Pending(id uint16) (token any, duplicate bool) {
	r, duplicate := s.in[id]
	return r.token, duplicate
}

// ReserveID records the packet identifier of a QoS 2 PUBLISH that is still being delivered to its
// recipients. Pending returns it, but it is not logged, and Unreleased does not return it, until
// Receive is called.
func (s *Session) ReserveID(id uint16, token any) {
	if _, known := s.in[id]; !known {
		s.open++
		s.take(id, received{token, true})
	}
}

func (s *Session) take(id uint16, r received) {
	if s.in == nil {
		s.in = make(map[uint16]received)
	}
	s.in[id] = r
}

// Open returns how many identifiers are reserved.
func (s *Session) Open() int { return int(s.open) }

// Receive records the packet identifier of a QoS 2 PUBLISH that all recipients have.
func (s *Session) Receive(id uint16) {
	r, known := s.in[id]
	if known && !r.open {
		return
	}
	if known {
		s.open--
	}
	s.take(id, received{token: r.token})
	s.log.Received(id)
}

// SetToken attaches a value of the caller to a packet identifier.
func (s *Session) SetToken(id uint16, token any) {
	if r, ok := s.in[id]; ok {
		r.token = token
		s.in[id] = r
	}
}

// Release releases a packet identifier, after PUBREL or because the message was refused. It
// reports whether the identifier was in use [MQTT-4.3.3-11].
func (s *Session) Release(id uint16) bool {
	if !s.UnreserveID(id) {
		if _, ok := s.in[id]; !ok {
			return false
		}
		delete(s.in, id)
	}
	s.log.Completed(id)
	return true
}

// UnreserveID releases a reserved packet identifier without logging it, because it is not known
// whether the recipients have the message. It reports whether the identifier was reserved.
func (s *Session) UnreserveID(id uint16) bool {
	if !s.in[id].open {
		return false
	}
	s.open--
	delete(s.in, id)
	return true
}

// Unreleased returns the packet identifiers that were received and not released, except for
// reserved ones, in no order. LossID is among them if the session has that mark.
func (s *Session) Unreleased() []uint16 {
	ids := make([]uint16, 0, len(s.in))
	for id, r := range s.in {
		if !r.open {
			ids = append(ids, id)
		}
	}
	if s.hasLoss {
		ids = append(ids, LossID)
	}
	return ids
}

// ResumeReceived restores a packet identifier, as Resume restores entries.
func (s *Session) ResumeReceived(id uint16) {
	if id == LossID {
		s.hasLoss = true
		return
	}
	s.take(id, received{})
}
