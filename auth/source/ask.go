package source

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/sony/gobreaker/v2"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// question is a query to the source.
type question[V any] struct {
	kind string
	key  string // identifies the query among those of the same kind
	name string // the user, for cache.drop
	ask  func(context.Context) (V, error)
	// keep returns for how long the answer is cached, and its key in the cache.
	keep func(V) (key string, ttl time.Duration)
}

// keyIn identifies the query among all, until the next invalidation.
func (q *question[V]) keyIn(epoch uint64) string {
	return q.kind + strconv.FormatUint(epoch, 10) + " " + q.key
}

// ambiguousTTL is how long a query is not repeated after an ambiguous answer. The circuit breaker
// does not count such answers, so each message of the client would otherwise cause a query.
const ambiguousTTL = access.CheckRetryInterval * 9 / 10

// namesOf returns the names whose invalidation removes an answer. A source can give a user another
// name than the one that was asked for.
func (q *question[V]) namesOf(v V) []string {
	if found, ok := any(v).(answer); ok && found.user != nil {
		return []string{q.name, found.user.Name}
	}
	return []string{q.name}
}

// ask queries the source after the cache had no valid answer. old is an expired answer, if stale is
// set. Errors are of type *down, unless ctx has ended or the query was rejected.
func ask[V any](ctx context.Context, a *Authenticator, c *cache[V], q question[V], old V,
	stale bool,
) (V, error) {
	a.n.misses.Add(1)
	epoch := a.epoch.Load()
	key := q.keyIn(epoch)
	var result V
	err, _, isRecent := cachesOf(a).ambiguous.get(key, time.Now())
	if isRecent {
		return result, err
	}
	wait, cancel := context.WithTimeout(ctx, a.cfg.Timeout)
	defer cancel()
	select {
	case r := <-a.flight.DoChan(key, func() (any, error) { return put(a, c, q, epoch) }):
		if r.Shared {
			a.n.shared.Add(1)
		}
		result, _ = r.Val.(V)
		err = r.Err
	case <-wait.Done():
		if ctx.Err() != nil {
			return result, context.Cause(ctx)
		}
		err = errBusy
	}
	if err == nil {
		return result, nil
	}
	// Expired answers are stored only if WhenDown allows their use.
	if stale && !errors.Is(err, errs.ErrAmbiguous) {
		a.n.stale.Add(1)
		return old, nil
	}
	if errors.Is(err, ErrRejected) {
		return result, err
	}
	return result, &down{fmt.Errorf("%s: cannot be asked: %w", a.cfg.Name, err)}
}

// askHere queries a source that has its data in memory.
func askHere[V any](ctx context.Context, a *Authenticator,
	question func(context.Context) (V, error),
) (v V, err error) {
	a.n.questions.Add(1)
	err = errClosed
	if a.life.Err() == nil {
		v, err = question(ctx)
	}
	if errors.Is(err, ErrRejected) {
		a.rejected(err)
		return v, err
	}
	if err != nil {
		a.n.failures.Add(1)
		return v, &down{fmt.Errorf("%s: cannot be asked: %w", a.cfg.Name, err)}
	}
	return v, nil
}

// put queries the source and caches the answer. It runs on its own goroutine, for which Close
// waits.
func put[V any](a *Authenticator, c *cache[V], q question[V], epoch uint64) (v V, err error) {
	if !a.begin() {
		return v, errClosed
	}
	defer a.asking.Done()
	v, err = query(a.life, a, q.ask)
	if errors.Is(err, errs.ErrAmbiguous) {
		c.delete(q.key) // a later outage must not bring the expired answer back
		cachesOf(a).ambiguous.put(q.keyIn(epoch), err, time.Now(), ambiguousTTL, 0)
	}
	if err != nil {
		return v, err
	}
	if key, ttl := q.keep(v); ttl > 0 && a.epoch.Load() == epoch {
		var stale time.Duration
		if a.cfg.WhenDown != Refuse {
			stale = a.cfg.StaleFor
		}
		c.put(key, v, time.Now(), ttl, stale, q.namesOf(v)...)
		if a.epoch.Load() != epoch { // there was an invalidation in the meantime
			c.drop(q.name)
		}
	}
	return v, nil
}

// newBreaker returns a circuit breaker, which prevents queries for a second after five failures in
// a row. A local source is always asked.
func newBreaker(local bool) *gobreaker.TwoStepCircuitBreaker[struct{}] {
	return gobreaker.NewTwoStepCircuitBreaker[struct{}](gobreaker.Settings{
		Timeout:     time.Second,
		ReadyToTrip: func(c gobreaker.Counts) bool { return !local && c.ConsecutiveFailures >= 5 },
		IsExcluded:  func(err error) bool { return errors.Is(err, errNoVerdict) },
	})
}

// errNoVerdict tells the breaker that the source was not given the time to answer.
var errNoVerdict = errors.New("no verdict")

// query queries the source. It returns an error at once if the source is unavailable, and waits
// while there are Config.Questions other queries.
func query[V any](ctx context.Context, a *Authenticator,
	ask func(context.Context) (V, error),
) (v V, err error) {
	done, err := cachesOf(a).breaker.Allow()
	if err != nil {
		a.n.broken.Add(1)
		if last := a.failure.Load(); last != nil {
			return v, fmt.Errorf("%w: %w", errBroken, last.err)
		}
		return v, errBroken
	}
	verdict := errNoVerdict
	defer func() { done(verdict) }()
	limited, cancel := context.WithTimeout(ctx, a.cfg.Timeout)
	defer cancel()
	select {
	case a.slots <- struct{}{}:
		defer func() { <-a.slots }()
	case <-limited.Done():
		a.n.failures.Add(1)
		return v, errBusy
	}
	a.n.questions.Add(1)
	v, err = guarded(limited, ask)
	switch {
	case errors.Is(err, ErrRejected):
		verdict = nil
		a.rejected(err)
	case err != nil && ctx.Err() != nil:
		return v, err
	default:
		verdict = err
	}
	a.answered(verdict)
	return v, err
}

// rejected counts a rejected query. It logs one per minute at most, since any client can cause
// them.
func (a *Authenticator) rejected(err error) {
	total := a.n.rejected.Add(1)
	if cachesOf(a).rejection.Due(time.Minute) {
		a.cfg.Logger.Warn("a source of users has rejected a query, so the client is refused or its messages wait",
			"source", a.cfg.Name, "total", total, "error", fmt.Sprintf("%.500s", err))
	}
}

// guarded calls ask, and converts a panic of the source to an error. Otherwise the panic would end
// the process.
func guarded[V any](ctx context.Context, ask func(context.Context) (V, error)) (v V, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("it has panicked: %v", p)
		}
	}()
	return ask(ctx)
}

// failure is the error of a query.
type failure struct {
	err error
	at  time.Time
}

// recentFailure returns the error of the last query, for the broker's status.
func (a *Authenticator) recentFailure() error {
	if f := a.failure.Load(); f != nil && time.Since(f.at) < access.FailureLasts {
		return fmt.Errorf("%s: cannot be asked: %w", a.cfg.Name, f.err)
	}
	if f := a.ambiguous.Load(); f != nil && time.Since(f.at) < ambiguousReported {
		return fmt.Errorf("%s: %w", a.cfg.Name, f.err)
	}
	return nil
}

// ambiguousReported is how long the status names an ambiguous answer. The broker asks every second
// while messages wait, and answers about other users say nothing about this one.
const ambiguousReported = 3 * access.CheckRetryInterval

// undecided returns the error for a connected client about which the source has not decided.
func (a *Authenticator) undecided(p *shoal.Principal, err error) error {
	if errors.Is(err, errs.ErrAmbiguous) && p != nil {
		a.ambiguous.Store(&failure{fmt.Errorf("messages from and to the user %.100q wait: %w", p.Name, err), time.Now()})
	}
	return unavailable(err)
}

// answered records whether a query was successful, and logs when the source fails or works again.
func (a *Authenticator) answered(err error) {
	var now *failure
	if err != nil {
		a.n.failures.Add(1)
		now = &failure{err, time.Now()}
	}
	if hadFailed := a.failure.Swap(now) != nil; hadFailed == (err != nil) {
		return
	}
	if err != nil {
		a.cfg.Logger.Warn("a source of users does not answer", "source", a.cfg.Name, "error", err)
	} else {
		a.cfg.Logger.Info("a source of users answers again", "source", a.cfg.Name)
	}
}

// isDown reports whether err means that the source is unavailable.
func isDown(err error) bool {
	_, ok := errors.AsType[*down](err)
	return ok
}
