package backup

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// A client that connects during a restore would get a new session in place of that of the backup,
// or move a session that is being deleted. So all nodes let CONNECTs wait until the restore ends.

const (
	// The node that restores repeats askPause after pauseInterval. A node ends its pause after
	// pauseTimeout without a request, so that a failure of that node keeps nobody out for long.
	pauseInterval = 2 * time.Second
	pauseTimeout  = 15 * time.Second
)

// pause is the state of one restore on one node.
type pause struct {
	timer  *time.Timer
	resume func()
}

// pauseClients returns when no client is connecting to any node. Clients wait until resume is
// called, which the caller does also after an error.
func (s *Service) pauseClients(ctx context.Context) (resume func(), err error) {
	number := rand.Uint64()
	tell := func(kind byte) {
		limited, cancel := context.WithTimeout(s.b.Life(), 2*pauseInterval)
		defer cancel()
		_ = s.askAll(limited, newRequest(kind, number)) // the other nodes have got it in any case
	}
	lasting, cancel := context.WithCancel(s.b.Life())
	var renewing sync.WaitGroup
	renewing.Go(func() {
		for syncx.Sleep(lasting, pauseInterval) {
			tell(askPause)
		}
	})
	resume = func() {
		cancel()
		renewing.Wait() // so that no askPause arrives after askResume
		tell(askResume)
	}
	if err := s.askAll(ctx, newRequest(askPause, number)); err != nil {
		return resume, fmt.Errorf("shoal: nothing was restored, because clients could not be kept "+
			"away: %w", err)
	}
	return resume, nil
}

// members returns the nodes that serve clients. A single broker has the name "".
func (s *Service) members() []string {
	if s.cl == nil {
		return []string{""}
	}
	return s.cl.State().Members()
}

// askAll sends a request to all members at the same time.
func (s *Service) askAll(ctx context.Context, request []byte) error {
	nodes := s.members()
	results := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, node := range nodes {
		wg.Go(func() { _, results[i] = s.ask(ctx, node, request) })
	}
	wg.Wait()
	return errors.Join(results...)
}

// servePause starts or prolongs the pause of a restore on this node.
func (s *Service) servePause(ctx context.Context, number uint64) error {
	s.mu.Lock()
	if p := s.pauses[number]; p != nil {
		p.timer.Reset(pauseTimeout)
	} else {
		s.pauses[number] = &pause{
			time.AfterFunc(pauseTimeout, func() { s.endPause(number) }),
			s.b.ConnectPauses().Begin(),
		}
	}
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, pauseInterval)
	defer cancel()
	// A CONNECT that hangs must not prevent the restore.
	_ = s.b.ConnectPauses().AwaitConnects(ctx)
	return nil
}

func (s *Service) endPause(number uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := s.pauses[number]; p != nil {
		p.timer.Stop()
		p.resume()
		delete(s.pauses, number)
	}
}
