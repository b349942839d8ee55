package engine

import "sync"

// barriers combines the barriers that several callers need at the same time into one.
type barriers struct {
	n    *clusterNode
	mu   sync.Mutex
	wait []func(error)
	wake chan struct{}
}

func (q *barriers) init(n *clusterNode) { q.n, q.wake = n, make(chan struct{}, 1) }

// add calls fn, on another goroutine, when every node that serves clients has applied everything
// that this node had applied before the call.
func (q *barriers) add(fn func(error)) {
	q.mu.Lock()
	q.wait = append(q.wait, fn)
	q.mu.Unlock()
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

func (q *barriers) run() {
	for {
		select {
		case <-q.wake:
		case <-q.n.life.Done():
			q.finish(ErrClosed)
			return
		}
		q.mu.Lock()
		wait := q.wait
		q.wait = nil
		q.mu.Unlock()
		if len(wait) == 0 {
			continue
		}
		err := q.n.c.Barrier(q.n.life)
		for _, fn := range wait {
			fn(err)
		}
	}
}

func (q *barriers) finish(err error) {
	q.mu.Lock()
	wait := q.wait
	q.wait = nil
	q.mu.Unlock()
	for _, fn := range wait {
		fn(err)
	}
}
