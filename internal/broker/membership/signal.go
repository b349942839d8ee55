package membership

import (
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// Signal tells all other nodes that something has happened, by a named request without content. It
// repeats the request until a node has answered or is no longer a member.
type Signal struct {
	m    *Member
	name string

	mu sync.Mutex
	// next has an entry for each node for which a goroutine runs. It is the channel that is closed
	// after the next request, or nil if no further one is due.
	next map[string]chan struct{}
}

// NewSignal registers heard for a signal. It must be called before Open.
func (m *Member) NewSignal(name string, heard func()) *Signal {
	m.Handle(name, func(context.Context, string, []byte) ([]byte, error) {
		heard()
		return nil, nil
	})
	return &Signal{m: m, name: name, next: make(map[string]chan struct{})}
}

// Send returns when all other members have heard the signal, or after wait. spawn starts a
// goroutine that ends with its context, or returns an error.
func (s *Signal) Send(wait time.Duration, spawn func(func(context.Context)) error) {
	var told []chan struct{}
	s.mu.Lock()
	for _, node := range s.m.OtherMembers() {
		done, runs := s.next[node]
		if !runs && spawn(func(ctx context.Context) { s.tell(ctx, node) }) != nil {
			break
		}
		if done == nil {
			done = make(chan struct{})
			s.next[node] = done
		}
		told = append(told, done)
	}
	s.mu.Unlock()
	timer := time.NewTimer(wait)
	defer timer.Stop()
	for _, done := range told {
		select {
		case <-done:
		case <-timer.C:
			return
		}
	}
}

// tell sends requests to one node for as long as one is due.
func (s *Signal) tell(ctx context.Context, node string) {
	for done := s.take(node); done != nil; done = s.take(node) {
		for s.m.IsMember(node) && !s.ask(ctx, node) && syncx.Sleep(ctx, CallRetryInterval) {
		}
		close(done)
	}
}

// take returns the channel for the next request to a node. After nil, the caller must return.
func (s *Signal) take(node string) chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	done := s.next[node]
	if done == nil {
		delete(s.next, node)
	} else {
		s.next[node] = nil
	}
	return done
}

func (s *Signal) ask(ctx context.Context, node string) (answered bool) {
	ctx, cancel := context.WithTimeout(ctx, LeaseWait)
	defer cancel()
	_, err := s.m.Ask(ctx, node, s.name, nil)
	return err == nil
}
