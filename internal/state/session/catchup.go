package session

import "time"

// A client that returns to a long queue has to catch up while new messages keep arriving. Its queue
// may be full, and its first acknowledgements take a round trip. So until it has caught up, the
// size at which it found its queue takes the place of the limits: a shorter queue takes every
// message, and a longer one slows the publishers down as a full one does.

// catchUp exists from the CONNECT of such a client until its queue is short again.
type catchUp struct {
	from Size // of the queue at the CONNECT
	// knowsOfLoss says that the CONNACK has told the client of a loss. Messages that are dropped
	// before it has caught up belong to the same episode.
	knowsOfLoss bool
}

// maxCatchUpFactor is the multiple of its limits beyond which such a queue does not grow. Without
// it, a client could lengthen its queue with each CONNECT.
const maxCatchUpFactor = 3

// StartCatchUp is called after Attach. It starts to measure the client's progress anew.
func (s *Session) StartCatchUp(now int64) {
	if s.live > 0 {
		p := s.ensurePacing()
		p.catchUp = &catchUp{from: s.size(), knowsOfLoss: s.isLossTold}
		p.progress.Start(now)
	}
}

// catchingUp returns nil unless the client is connected and has not caught up yet.
func (s *Session) catchingUp() *catchUp {
	if s.pacing == nil {
		return nil
	}
	return s.pacing.catchUp
}

// endCatchUpIfShort is called for each new message while the queue has less than half its limits.
// The first size counts too, since a limit that many queues share may be far below those.
func (p *pacing) endCatchUpIfShort(length int) {
	if p.catchUp != nil && length <= p.catchUp.from.Len/4 {
		p.catchUp = nil
	}
}

// hasShrunk reports whether the queue, with a message of this cost, is no longer than the client
// has found it.
func (s *Session) hasShrunk(cost int) bool {
	c := s.catchingUp()
	return c != nil && !s.size().lacksRoom(c.from, cost)
}

// IsCatchingUp reports whether the client is working off the queue that it found, or has only just
// connected to it.
func (s *Session) IsCatchingUp(cost int, now int64) bool {
	return s.hasShrunk(cost) || s.catchingUp() != nil && s.pacing.progress.IsStarting(now)
}

// stuckAfter is the time without an acknowledgement after which a client is told of its losses
// again. A new connection is what frees a client that has mislaid the messages in its window.
const stuckAfter = 5 * time.Minute

// KnowsOfLoss reports whether a further loss would belong to the episode that the connected client
// has been told of.
func (s *Session) KnowsOfLoss(now int64) bool {
	c := s.catchingUp()
	return c != nil && c.knowsOfLoss && s.pacing.progress.SinceProgress(now) < stuckAfter
}
