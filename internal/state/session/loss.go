package session

// A session that has lost a message has a mark until its client has been told. The mark must go
// wherever the session goes: into the store, the replicated log, a move and a backup. All of these
// have the packet identifiers of the client's QoS 2 messages, so the mark is kept among those.

// LossID is the identifier that stands for the mark. No packet has it [MQTT-2.2.1-3].
const LossID = 0

// MarkLoss records that the session has lost a message of QoS 1 or 2.
func (s *Session) MarkLoss() {
	s.isLossTold = false
	if !s.hasLoss {
		s.hasLoss = true
		s.log.Received(LossID)
	}
}

// HasLoss reports whether the session has the mark of MarkLoss.
func (s *Session) HasLoss() bool { return s.hasLoss }

// TellLoss is HasLoss for a CONNACK, which tells the client of the loss.
func (s *Session) TellLoss() bool {
	s.isLossTold = s.hasLoss
	return s.hasLoss
}

// ConfirmLoss removes the mark, because the client has got that CONNACK. The mark stays if there
// has been another loss since.
func (s *Session) ConfirmLoss() {
	if s.isLossTold {
		s.hasLoss, s.isLossTold = false, false
		s.log.Completed(LossID)
	}
}

// ReleaseAll releases the packet identifiers of all the client's QoS 2 messages. It returns those
// whose messages are known to have reached all their recipients.
func (s *Session) ReleaseAll() (accepted map[uint16]bool) {
	accepted = make(map[uint16]bool)
	if s.in == nil {
		return accepted
	}
	for _, id := range s.in.ids.all() {
		if s.in.tokens[id] == nil && !s.in.open.has(id) {
			accepted[id] = true
		}
		s.Release(id)
	}
	return accepted
}
