package limits

import "time"

// The entries between two pauses grow by one step for each latencyPerStep that even the fastest
// commit has taken. A step is work for a few milliseconds, so other clients hardly notice it then.
const (
	latencyPerStep = 20 * time.Millisecond
	mostSteps      = 16
)

// FanoutPace decides when the sessions that return to their broadcasts pause for a commit. A slow
// disk or link would otherwise let their line grow beyond the timeout of a CONNECT. The zero
// FanoutPace is ready.
type FanoutPace struct {
	taken   int           // the entries since the last pause
	fastest time.Duration // of the commits, or 0
}

// Take counts entries, and reports whether a pause is due. step is the least number between two.
func (p *FanoutPace) Take(entries, step int) (pauses bool) {
	p.taken += entries
	if p.taken < step*int(min(1+p.fastest/latencyPerStep, mostSteps)) {
		return false
	}
	p.taken = 0
	return true
}

// Committed records how long the commit before a pause has taken.
func (p *FanoutPace) Committed(took time.Duration) {
	if p.fastest == 0 || took < p.fastest {
		p.fastest = took
	}
}
