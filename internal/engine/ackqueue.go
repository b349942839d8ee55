package engine

import "slices"

// ackQueue has the acknowledgements of one connection in the order of its packets.
type ackQueue struct {
	slots []ackSlot // slots[:gone] have left
	gone  int
	held  int // see hold
}

func (q *ackQueue) push(slot ackSlot)  { q.slots = append(q.slots, slot) }
func (q *ackQueue) waiting() []ackSlot { return q.slots[q.gone:] }

// has reports whether an acknowledgement waits for this answer.
func (q *ackQueue) has(p *pendingAnswer) bool { return q.through(p) > 0 }

// through returns how many acknowledgements wait up to the last one with this answer, 0 if there is
// none.
func (q *ackQueue) through(p *pendingAnswer) int {
	for i, slot := range slices.Backward(q.waiting()) {
		if slot.pending == p {
			return i + 1
		}
	}
	return 0
}

// hold makes isHeld return true until the first n acknowledgements have left.
func (q *ackQueue) hold(n int)   { q.held = max(q.held, n) }
func (q *ackQueue) isHeld() bool { return q.held > 0 }

// remove removes the first n acknowledgements. The others move to the front only if they are fewer
// than those that have left, so that the cost does not depend on how many wait.
func (q *ackQueue) remove(n int) {
	q.gone += n
	q.held = max(0, q.held-n)
	rest := q.waiting()
	switch {
	case len(rest) == 0 && cap(q.slots) > 256:
		*q = ackQueue{}
	case len(rest) <= q.gone:
		n := copy(q.slots, rest)
		clear(q.slots[n:])
		q.slots, q.gone = q.slots[:n], 0
	}
}
