package session

// A session that has lost a message has a mark until its client has been told. The mark must go
// wherever the session goes: into the store, the replicated log, a move and a backup. All of these
// have the packet identifiers of the client's QoS 2 messages, so the mark is kept among those.

// LossID is the identifier that stands for the mark. No packet has it [MQTT-2.2.1-3].
const LossID = 0

// MarkLoss records that the session has lost a message of QoS 1 or 2.
func (s *Session) MarkLoss() {
	if !s.hasLoss {
		s.hasLoss = true
		s.log.Received(LossID)
	}
}

// HasLoss reports whether the session has the mark of MarkLoss.
func (s *Session) HasLoss() bool { return s.hasLoss }

// ClearLoss removes the mark of MarkLoss.
func (s *Session) ClearLoss() {
	if s.hasLoss {
		s.hasLoss = false
		s.log.Completed(LossID)
	}
}

// ForgetExchanges is for a client that discards its side of the session [MQTT-3.2.2-5]. The client
// may use its packet identifiers for new messages, and expects no PUBREL. The messages that it has
// not acknowledged stay, and are sent again.
func (s *Session) ForgetExchanges() {
	for id := range s.in {
		s.Release(id)
	}
	for _, id := range s.Released() {
		s.PubComp(id)
	}
}
