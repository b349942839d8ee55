package takeover

import "github.com/shoalmq/shoal/internal/base/ack"

// Arrival lasts from when a session has arrived until a shared store has it from this node. The
// publishers of its new messages wait for that.
type Arrival struct{ waits []*ack.Pending }

// Hold lets an acknowledgement wait.
func (a *Arrival) Hold(wait *ack.Pending) {
	wait.Add()
	a.waits = append(a.waits, wait)
}

// Waits returns the acknowledgements of Hold. Whoever ends the Arrival finishes one count of each.
// a may be nil.
func (a *Arrival) Waits() []*ack.Pending {
	if a == nil {
		return nil
	}
	return a.waits
}
