package access

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// CheckRetryInterval is the pause before the program is asked again after a temporary failure.
const CheckRetryInterval = time.Second

// A node begins at most reviewsPerStep of the regular reviews in each reviewStep, which is 1,000 a
// second. A round over more than 60,000 clients therefore takes longer than a minute.
const (
	reviewsPerStep = 20
	reviewStep     = 20 * time.Millisecond
)

// Reviews decides when the Reviewer is asked about each client C without a change of rights.
type Reviews[C comparable] struct{ undecided *syncx.SetBatcher[C] }

// NewReviews returns Reviews that do not run yet.
func NewReviews[C comparable]() Reviews[C] { return Reviews[C]{syncx.NewSetBatcher[C]()} }

// Repeat has a client reviewed again soon, because the Reviewer has not decided.
func (r Reviews[C]) Repeat(c C) { r.undecided.Add(c) }

// Run reviews all clients once a minute, until the life of pool ends. It leaves out those that are
// not wanted when it is their turn. The pause before a repetition doubles while the Reviewer does
// not decide.
func (r Reviews[C]) Run(pool CheckPool, all func() []C, isWanted func(C) bool,
	review func(C, context.Context) bool,
) {
	round := time.NewTicker(RecheckInterval)
	defer round.Stop()
	var repeat <-chan time.Time
	pause := CheckRetryInterval
	for {
		var due []C
		select {
		case <-round.C:
			due = all()
			if len(r.undecided.Take()) == 0 {
				pause = CheckRetryInterval
			}
		case <-r.undecided.Added():
			if repeat == nil {
				repeat = time.After(pause)
			}
		case <-repeat:
			due = r.undecided.Take()
			repeat = nil
			pause = min(2*pause, RecheckInterval)
		case <-pool.life.Done():
			return
		}
		for step := range slices.Chunk(due, reviewsPerStep) {
			for _, c := range step {
				if isWanted(c) {
					pool.Run(nil, func() { review(c, withFreshAnswers(pool.life)) })
				}
			}
			if !syncx.Sleep(pool.life, reviewStep) {
				return
			}
		}
	}
}

// CheckPool runs up to poolSize checks at the same time.
type CheckPool struct {
	life    context.Context
	spawn   func(func())
	timeout func() time.Duration
	slots   chan struct{}
}

const poolSize = 64

// Run starts a check when a slot is free. A check loses its slot after the timeout, so that code
// which ignores its context does not block the others. running counts the check, and may be nil.
func (p CheckPool) Run(running *sync.WaitGroup, check func()) {
	select {
	case p.slots <- struct{}{}:
	case <-p.life.Done():
		return
	}
	free := sync.OnceFunc(func() { <-p.slots })
	late := time.AfterFunc(p.timeout(), free)
	running = cmp.Or(running, new(sync.WaitGroup))
	running.Add(1)
	p.spawn(func() {
		defer running.Done()
		check()
		late.Stop()
		free()
	})
}
