package syncx

import "sync"

// Limited runs a limited number of functions at a time, and queues the others. A function in the
// queue has no goroutine. The zero Limited is ready for use.
type Limited struct {
	mu      sync.Mutex
	running int
	queue   []func()
}

// Do calls fn, and then the functions in the queue. If most functions are running already, it
// queues fn and returns at once.
func (l *Limited) Do(most int, fn func()) {
	l.mu.Lock()
	if l.running >= most {
		l.queue = append(l.queue, fn)
		l.mu.Unlock()
		return
	}
	l.running++
	l.mu.Unlock()
	for fn != nil {
		fn()
		fn = l.next()
	}
}

// next returns the oldest function in the queue. If there is none, it returns nil, and the caller
// counts as running no more.
func (l *Limited) next() func() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.queue) == 0 {
		l.queue = nil
		l.running--
		return nil
	}
	fn := l.queue[0]
	l.queue[0] = nil
	l.queue = l.queue[1:]
	return fn
}
