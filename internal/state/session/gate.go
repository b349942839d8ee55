package session

// Verdict is the answer of a Gate.
type Verdict byte

// The verdicts.
const (
	Undecided Verdict = iota // the entry waits, and so do those behind it
	Allowed
	Denied // the entry ends as Withheld
)

// Gate decides whether the client may get an entry. SendQueued asks it when the entry is next, even
// if the entry was sent on an earlier connection, and also if the window is full. Decide is called
// with the session's lock held, and must neither block nor change the session.
type Gate interface {
	Decide(e *Entry) Verdict
}

// gating says which entries have to pass a Gate: those after passed, up to last.
type gating struct {
	gate         Gate
	passed, last uint64
}

// SetGate makes all entries that the session has now pass g before they are sent on the present
// connection, wherever they are: in memory, paged or reserved. Later entries do not, because the
// caller has decided about them when it added them.
func (s *Session) SetGate(g Gate) { s.ensurePacing().gating = &gating{gate: g, last: s.seq} }

// Gate returns the argument of SetGate, or nil if the queue has been empty since.
func (s *Session) Gate() Gate {
	if g := s.gating(); g != nil {
		return g.gate
	}
	return nil
}

func (s *Session) gating() *gating {
	if s.pacing == nil {
		return nil
	}
	return s.pacing.gating
}

func (s *Session) removeGate() {
	if s.pacing != nil {
		s.pacing.gating = nil
	}
}

// decide returns the verdict for the entry that is next.
func (g *gating) decide(e *Entry) Verdict {
	if e.Seq <= g.passed || e.Seq > g.last {
		return Allowed
	}
	v := g.gate.Decide(e)
	if v == Allowed && e.Source != FromStream { // that may become too old while the window is full
		g.passed = e.Seq
	}
	return v
}
