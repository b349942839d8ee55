package access

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// ReasonRevoked is the Reason String for a client whose user was revoked.
const ReasonRevoked = "the login was revoked"

// Revocations lets a login that is under way notice that its user was revoked meanwhile.
type Revocations struct {
	count atomic.Uint64

	mu        sync.Mutex
	recent    map[User]revocation // of the last Limits.ConnectTimeout
	swept     time.Time
	observers []func(context.Context, User) error
}

type revocation struct {
	number uint64
	at     time.Time
}

// Mark returns the argument of Check for a login that begins.
func (r *Revocations) Mark() uint64 { return r.count.Load() }

// Add records a revocation for as long as a login may take.
func (r *Revocations) Add(u User, keep time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.recent == nil {
		r.recent = make(map[User]revocation)
	}
	if time.Since(r.swept) > keep {
		r.swept = time.Now()
		maps.DeleteFunc(r.recent, func(_ User, old revocation) bool {
			return time.Since(old.at) > keep
		})
	}
	r.recent[u] = revocation{r.count.Add(1), time.Now()}
}

// Check refuses a user that was revoked since Mark has returned before.
func (r *Revocations) Check(u User, before uint64) error {
	if r.count.Load() == before {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.recent[User{Name: u.Name}].number <= before && r.recent[u].number <= before {
		return nil
	}
	return &errs.Error{ReasonCode: packets.ServerUnavailable, Reason: ReasonRevoked}
}

// Observe adds a function that ends what a user has begun outside the engine.
func (r *Revocations) Observe(fn func(context.Context, User) error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.observers = append(r.observers, fn)
}

// Tell calls the observers, when the user's connections to this node have ended.
func (r *Revocations) Tell(ctx context.Context, u User) (err error) {
	r.mu.Lock()
	observers := slices.Clone(r.observers)
	r.mu.Unlock()
	for _, fn := range observers {
		err = errors.Join(err, fn(ctx, u))
	}
	return err
}
