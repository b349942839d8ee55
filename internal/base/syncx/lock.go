package syncx

import (
	"runtime"
	"sync"
)

// This file has a mutex for data that hundreds of goroutines change, each for a moment.

// yields is how many times a waiting goroutine calls runtime.Gosched before it blocks.
const yields = 64

// Mutex is a mutual exclusion lock that is not passed on in the order of arrival: when it is free,
// the next goroutine that asks gets it. Create one with NewMutex.
//
// A sync.Mutex is passed from one goroutine to the next in order after a goroutine has waited for 1
// ms. That happens whenever the operating system suspends the thread of the goroutine that holds
// the lock. If hundreds of goroutines lock it for each message, their queue then never becomes
// empty, and each message costs a switch of goroutines.
type Mutex struct {
	mu sync.Mutex
	// free has an element after each Unlock, until a waiting goroutine takes it and tries again.
	free chan struct{}
}

// NewMutex returns an unlocked Mutex.
func NewMutex() *Mutex { return &Mutex{free: make(chan struct{}, 1)} }

// Lock locks m.
func (m *Mutex) Lock() {
	for i := 0; !m.mu.TryLock(); i++ {
		if i < yields {
			runtime.Gosched()
		} else {
			<-m.free
		}
	}
}

// Unlock unlocks m.
func (m *Mutex) Unlock() {
	m.mu.Unlock()
	Notify(m.free)
}
