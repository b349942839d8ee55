package engine

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/recheck"
	"github.com/shoalmq/shoal/packets"
)

// The Reviewer says whether a login is still valid. It is asked after each change of rights, before
// the client gets another message (auth_check.go). Most sources of users report no changes, so it
// is also asked about each client once a minute. Messages do not wait for that review.

// A node begins at most reviewsPerStep of the regular reviews in each reviewStep, which is 1,000 a
// second. A round over more than 60,000 clients therefore takes longer than a minute.
const (
	reviewsPerStep = 20
	reviewStep     = 20 * time.Millisecond
)

// runReviews reviews all clients once a minute, and repeats the reviews without a decision. The
// pause before a repetition doubles while the Reviewer does not decide.
func (b *Broker) runReviews() {
	pool := b.newCheckPool()
	round := time.NewTicker(recheck.Interval)
	defer round.Stop()
	var repeat <-chan time.Time
	pause := hookRetryInterval
	for {
		var due []*Conn
		select {
		case <-round.C:
			due = b.conns.all()
			if len(b.undecided.Take()) == 0 {
				pause = hookRetryInterval
			}
		case <-b.undecided.Added():
			if repeat == nil {
				repeat = time.After(pause)
			}
		case <-repeat:
			due = b.undecided.Take()
			repeat = nil
			pause = min(2*pause, recheck.Interval)
		case <-b.life.Done():
			return
		}
		for step := range slices.Chunk(due, reviewsPerStep) {
			for _, c := range step {
				if c.who.Load() != nil && c.local == nil && c.closing.Load() == nil {
					pool.run(nil, func() { c.review(recheck.WithFreshAnswers(b.life)) })
				}
			}
			if !syncx.Sleep(b.life, reviewStep) {
				return
			}
		}
	}
}

// review ends the connection, and returns false, if the client is banned or the Reviewer refuses
// it.
func (c *Conn) review(ctx context.Context) (stays bool) {
	if ban := c.banned(); ban != nil {
		c.kickBanned(ban)
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, c.b.limits.Load().ConnectTimeout)
	defer cancel()
	for {
		p := c.who.Load().principal
		switch err := c.b.review(ctx, p); {
		case err == nil:
			return true
		case isUndecided(ctx, err):
			c.b.undecided.Add(c)
			return true
		case c.who.Load().principal == p: // otherwise the client has re-authenticated meanwhile
			c.outdateRights()
			c.kick(closeReason{
				code:      errs.ReasonCodeOf(err, packets.NotAuthorized),
				reason:    errs.ReasonStringOf(err),
				isRevoked: !errors.Is(err, recheck.ErrLogInAgain),
			})
			return false
		}
	}
}

// review returns the answer of the Reviewer. A panic counts as no objection.
func (b *Broker) review(ctx context.Context, p *Principal) (err error) {
	if b.access.Review != nil {
		b.Guard(func() { err = b.access.Review(ctx, p) })
	}
	return err
}

// isRefused reports whether an answer of the program is a decision against the client.
func isRefused(ctx context.Context, err error) bool { return err != nil && !isUndecided(ctx, err) }

// checkPool runs up to maxRecheckers checks at the same time.
type checkPool struct {
	b     *Broker
	slots chan struct{}
}

const maxRecheckers = 64

func (b *Broker) newCheckPool() checkPool {
	return checkPool{b, make(chan struct{}, maxRecheckers)}
}

// run starts a check when a slot is free. A check loses its slot after Limits.ConnectTimeout, so
// that code which ignores its context does not block the others. running counts the check, and may
// be nil.
func (p checkPool) run(running *sync.WaitGroup, check func()) {
	select {
	case p.slots <- struct{}{}:
	case <-p.b.life.Done():
		return
	}
	free := sync.OnceFunc(func() { <-p.slots })
	late := time.AfterFunc(p.b.limits.Load().ConnectTimeout, free)
	running = cmp.Or(running, new(sync.WaitGroup))
	running.Add(1)
	p.b.wg.Go(func() {
		defer running.Done()
		check()
		late.Stop()
		free()
	})
}
