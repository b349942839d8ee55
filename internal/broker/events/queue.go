// Package events decides when, and in which order, the program's observers learn of an event. It
// knows neither the observers nor what they are told.
//
// Retained messages and the members of the cluster change while a lock is held, or while the
// replicated log is being applied. So their observers are called later, on one goroutine and in
// order (Queue).
//
// A connection tells the observers of its end when it has closed its socket, which may take
// seconds. If the client is back before that, its new connection tells them first. So they learn of
// the connections of one client in their order (Endings).
package events

import (
	"context"
	"sync/atomic"
)

// maxEvents is how many events may wait in a Queue.
const maxEvents = 1 << 16

// Queue has the events that wait for their observers.
type Queue struct {
	events chan func()
	lost   *atomic.Uint64
}

// NewQueue returns a Queue that counts in lost the events for which it has no room.
func NewQueue(lost *atomic.Uint64) *Queue { return &Queue{make(chan func(), maxEvents), lost} }

// Add never blocks. The caller may hold any lock.
func (q *Queue) Add(event func()) {
	select {
	case q.events <- event:
	default:
		q.lost.Add(1)
	}
}

// Run calls the events until life has ended, and no event is left.
func (q *Queue) Run(life context.Context) {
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
