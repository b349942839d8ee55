package engine

import (
	"context"
	"sync"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

var errPaused = &errs.Error{
	ReasonCode: packets.ServerUnavailable, Reason: "a backup is being restored",
}

// connectPauses lets CONNECTs wait while a restore replaces the sessions.
type connectPauses struct {
	mu         sync.Mutex
	pauses     int
	connecting int // the CONNECTs that have passed enter, and have no answer yet
	changed    syncx.Broadcast
}

// enter waits until there is no pause. If it returns nil, the caller calls leave.
func (p *connectPauses) enter(ctx context.Context) error {
	err := p.changed.Until(ctx, &p.mu, func() bool {
		if p.pauses == 0 {
			p.connecting++
		}
		return p.pauses == 0
	})
	if err != nil {
		return errPaused
	}
	return nil
}

func (p *connectPauses) leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.connecting--
	if p.connecting == 0 {
		p.changed.WakeAll()
	}
}

// PauseConnects lets new clients of this node wait until resume is called, for up to their
// ConnectTimeout. resume may be called more than once.
func (b *Broker) PauseConnects() (resume func()) {
	p := &b.connectPauses
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pauses++
	return sync.OnceFunc(func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.pauses--
		p.changed.WakeAll()
	})
}

// AwaitConnects returns when the CONNECTs from before PauseConnects have their answers.
func (b *Broker) AwaitConnects(ctx context.Context) error {
	p := &b.connectPauses
	return p.changed.Until(ctx, &p.mu, func() bool { return p.connecting == 0 })
}
