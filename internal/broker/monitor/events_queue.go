package monitor

import (
	"context"
	"sync/atomic"
)

// The files events_*.go decide when, and in which order, the application's observers learn of an
// event.
//
// Retained messages and the members of the cluster change while a lock is held, or while the
// replicated log is being applied. So their observers are called later, on one goroutine and in
// order (EventQueue).
//
// A connection tells the observers of its end when it has closed its socket, which may take
// seconds. If the client is back before that, its new connection tells them first. So they learn of
// the connections of one client in their order (Endings).

// maxEvents is how many events may wait in an EventQueue.
const maxEvents = 1 << 16

// EventQueue has the events that wait for their observers.
type EventQueue struct {
	events chan func()
	lost   *atomic.Uint64
}

// NewEventQueue returns an EventQueue that counts in lost the events for which it has no space.
func NewEventQueue(lost *atomic.Uint64) *EventQueue {
	return &EventQueue{make(chan func(), maxEvents), lost}
}

// Add never blocks. The caller may hold any lock.
func (q *EventQueue) Add(event func()) {
	select {
	case q.events <- event:
	default:
		q.lost.Add(1)
	}
}

// Run calls the events until life has ended, and no event is left.
func (q *EventQueue) Run(life context.Context) {
	for {
		select {
		case event := <-q.events:
			event()
		case <-life.Done():
			for range len(q.events) {
				(<-q.events)()
			}
			return
		}
	}
}
