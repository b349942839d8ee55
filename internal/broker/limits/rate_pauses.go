package limits

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

var errPaused = &errs.Error{
	ReasonCode: packets.ServerUnavailable, Reason: "a backup is being restored",
}

// Pauses lets CONNECTs wait while a restore replaces the sessions.
// Without a pause, they take no lock: a CONNECT counts itself before it looks for pauses, and a
// pause does it the other way round, so one of them sees the other.
type Pauses struct {
	pauses     atomic.Int64
	connecting atomic.Int64 // the CONNECTs that have passed Enter, and have no answer yet
	mu         sync.Mutex   // for changed
	changed    syncx.Broadcast
}

// Enter waits until there is no pause. If it returns nil, the caller calls Leave.
func (p *Pauses) Enter(ctx context.Context) error {
	for {
		p.connecting.Add(1)
		if p.pauses.Load() == 0 {
			return nil
		}
		p.Leave()
		if p.changed.Until(ctx, &p.mu, func() bool { return p.pauses.Load() == 0 }) != nil {
			return errPaused
		}
	}
}

// Leave is called when a CONNECT has its answer.
func (p *Pauses) Leave() {
	if p.connecting.Add(-1) == 0 && p.pauses.Load() > 0 {
		p.wakeAll()
	}
}

func (p *Pauses) wakeAll() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.changed.WakeAll()
}

// Begin lets new clients of this node wait until resume is called, for up to their
// ConnectTimeout. resume may be called more than once.
func (p *Pauses) Begin() (resume func()) {
	p.pauses.Add(1)
	return sync.OnceFunc(func() {
		p.pauses.Add(-1)
		p.wakeAll()
	})
}

// AwaitConnects returns when the CONNECTs from before Begin have their answers, or when
// the pause has ended.
func (p *Pauses) AwaitConnects(ctx context.Context) error {
	isOver := func() bool { return p.connecting.Load() == 0 || p.pauses.Load() == 0 }
	return p.changed.Until(ctx, &p.mu, isOver)
}
