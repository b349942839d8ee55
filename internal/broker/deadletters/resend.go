package deadletters

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/packets"
)

// An answer of the other system does not say whether it refuses one message or all of them. So a
// refused message is dead-lettered at once, which lets those behind it pass, and its letter is in
// doubt. The doubt is settled by what happens to other messages:
//
//   - When the bridge has delivered a later message, the letters in doubt are sent again. Those
//     that are refused again are the fault of their messages, and wait for an operator.
//   - While it delivers nothing, a few letters are sent again as samples, at growing intervals.
//     One that is accepted is such a later delivery.
//
// Letters with RetryAlways remain samples for as long as they are kept. Which letters are settled
// is not stored, so after a restart or a failover each is tried once more.

// offer is a letter that the bridge has been given again. It implements inproc.Source.
type offer struct {
	*Letter
	requested bool         // by an operator
	refusedAt atomic.Int64 // 0 unless the letter stays
	answered  atomic.Bool
	finished  chan<- struct{}
	b         *engine.Broker
}

// Finished implements inproc.Source.
func (o *offer) Finished(refused bool) {
	if refused {
		o.refusedAt.Store(o.b.Nano())
	}
	o.answered.Store(true)
	o.finished <- struct{}{}
}

// isDone reports whether the letter has been delivered, or replaced by a new one.
func (o *offer) isDone() bool { return o.answered.Load() && o.refusedAt.Load() == 0 }

// isRefusedAgain reports whether the letter stays, instead of being replaced by l. An operator is
// shown a new reason. Otherwise a reason that differs each time would renew the doubt forever.
func (o *offer) isRefusedAgain(l *Letter) bool {
	if o.identity() != l.identity() || o.requested && o.Refusal != l.Refusal {
		return false
	}
	o.refusedAt.Store(l.At)
	return true
}

// RefusalOf returns why a message was dead-lettered, if it is a letter that is sent
// again.
func RefusalOf(d *inproc.Delivery) (why Refusal, ok bool) {
	if o, ok := d.Source.(*offer); ok {
		return o.Refusal, true
	}
	return why, false
}

// request is an operator's request to send letters again.
type request struct {
	selection *Selection
	within    span
}

// maxRequests limits the requests that wait for the bridge.
const maxRequests = 1024

var errTooManyRequests = &errs.Error{
	ReasonCode: packets.QuotaExceeded,
	Reason: fmt.Sprintf("%d earlier requests to send dead letters again still wait for the bridge; "+
		"try again when it delivers", maxRequests),
}

// Resend starts to send the letters of a selection again, and returns their number.
func (k *Store) Resend(ctx context.Context, q *Queue, s *Selection) (n int, err error) {
	r := request{s, q.spanOf(s)}
	err = q.each(ctx, r.within, func(l *Letter) bool {
		if s.has(l) {
			n++
		}
		return true
	})
	if err != nil || n == 0 {
		return 0, err
	}
	select {
	case k.requests <- r:
		return n, nil
	default:
		return 0, errTooManyRequests
	}
}

// resender is the goroutine of a Store that sends letters again. Its times are in Unix
// nanoseconds.
type resender struct {
	*Store
	began int64
	progress
}

// progress is what a resender knows about one session.
type progress struct {
	queue   *engine.SystemQueue
	last    uint64 // the ID of the last letter at the last round
	settled uint64 // no letter up to this ID is in doubt
	closed  uint64 // no letter up to this ID is a sample
	// usedDelivery is the time of the last delivery that settle has used for the letters up to
	// last. outdated is that of one after which the other system may have started to refuse
	// everything.
	usedDelivery, outdated int64
	// changedAt is when a letter was last added or accepted, and sampledAt when samples were sent.
	changedAt, sampledAt int64
}

const (
	// roundInterval is the time between two rounds, and the least between two samples.
	roundInterval = time.Second
	// The time between two samples is this share of the time for which nothing has changed, up to
	// longestSamplePause.
	sampleShare        = 8
	longestSamplePause = time.Minute
	// sampleReach is the number of letters among which a random sample is looked for.
	sampleReach = 4096
)

func (r *resender) run(ctx context.Context) {
	timer := time.NewTimer(roundInterval)
	defer timer.Stop()
	for {
		select {
		case req := <-r.requests:
			r.serve(ctx, req)
		case <-timer.C:
			// After an error, the next round starts again from what is settled.
			_ = r.round(ctx)
			timer.Reset(roundInterval)
		case <-ctx.Done():
			return
		}
	}
}

func (r *resender) serve(ctx context.Context, req request) {
	q, err := Open(ctx, r.b, r.cfg.Bridge)
	if err == nil {
		p := pass{within: req.within, wanted: req.selection.has, requested: true}
		err = r.sendAll(ctx, q, &p)
	}
	if err != nil && ctx.Err() == nil {
		r.cfg.Log.Warn("some dead letters were not sent again, and are still kept; repeat the request",
			"error", err)
	}
}

// round sends the letters again that are due, if their session is on this node.
func (r *resender) round(ctx context.Context) error {
	if kept, _ := r.b.QueueSize(r.id); kept == 0 {
		return nil
	}
	q, err := Open(ctx, r.b, r.cfg.Bridge)
	if err != nil {
		return err
	}
	if q.stored != r.queue { // the IDs of a new session begin again
		r.progress = progress{queue: q.stored}
	}
	if last := q.stored.LastNumber(); last != r.last {
		r.last = last
		r.changedAt = r.b.Nano()
		r.usedDelivery = 0
	}
	if err := r.settle(ctx, q); err != nil {
		return err
	}
	pause := min((r.b.Nano()-r.changedAt)/sampleShare, int64(longestSamplePause))
	if r.b.Nano() < r.sampledAt+pause {
		return nil
	}
	err = r.sample(ctx, q)
	r.sampledAt = r.b.Nano()
	return err
}

// mayRetry reports whether a letter may be sent again without an operator.
func (r *resender) mayRetry(l *Letter) bool {
	return l.Retry != RetryNever && !l.Message.Expired(r.b.Nano())
}

// settle sends the letters in doubt again that were dead-lettered before the last
// delivery.
func (r *resender) settle(ctx context.Context, q *Queue) error {
	deliveredAt := r.sub.DeliveredAt()
	if deliveredAt <= max(r.usedDelivery, r.outdated) || r.settled >= r.last {
		return nil
	}
	p := pass{within: span{r.settled, r.last}, wanted: r.mayRetry, before: deliveredAt}
	// If letters are accepted, the other system has refused everything, and it may start to do so
	// again. Then a refusal counts only if a delivery follows it.
	recovering := false
	var refused []*offer
	for !p.over && len(r.requests) == 0 {
		began := r.b.Nano()
		again, accepted, err := r.sendPage(ctx, q, &p)
		if err != nil {
			return err
		}
		recovering = recovering || accepted > 0
		refused = append(refused, again...)
		latest := r.sub.DeliveredAt()
		for len(refused) > 0 && (!recovering || refused[0].refusedAt.Load() < latest) {
			r.giveUp(refused[0].Letter)
			refused = refused[1:]
		}
		if len(refused) == 0 {
			r.settled = p.within.after
		} else if latest < began || p.over {
			r.outdated = latest
			return nil
		}
	}
	if p.over {
		r.usedDelivery = deliveredAt
	}
	return nil
}

// giveUp settles a letter that is refused although other messages are accepted.
func (r *resender) giveUp(l *Letter) {
	r.settled = l.ID
	// An earlier resender may have counted the letter, or this one the letter that it has replaced.
	if l.Retry == RetryInDoubt && l.At >= r.began && l.At > r.replacedAt.Load() {
		r.drop(l, metrics.DropRefused)
	}
}

func (r *resender) isSample(l *Letter) bool {
	return r.mayRetry(l) && (l.Retry == RetryAlways || l.ID > r.settled)
}

// sample sends the oldest sample again. That one may be bad itself, so it adds a random one and
// the newest.
func (r *resender) sample(ctx context.Context, q *Queue) error {
	var samples []*Letter
	pick := func(l *Letter) bool {
		if !r.isSample(l) {
			return true
		}
		samples = append(samples, l)
		return false
	}
	if err := q.each(ctx, span{r.closed, r.last}, pick); err != nil {
		return err
	}
	if len(samples) == 0 {
		r.closed = r.last
		return nil
	}
	r.closed = samples[0].ID - 1
	if after := samples[0].ID; after < r.last {
		after += rand.N(r.last - after)
		if err := q.each(ctx, span{after, min(after+sampleReach, r.last)}, pick); err != nil {
			return err
		}
	}
	newest := span{max(r.last-1, samples[len(samples)-1].ID), r.last}
	if err := q.each(ctx, newest, pick); err != nil {
		return err
	}
	refused, err := r.send(ctx, q, samples, false)
	if err != nil || len(refused) == len(samples) {
		return err
	}
	// The other system has changed, so it may also accept the letters that were tried before.
	err = r.sendAll(ctx, q, &pass{
		within: span{r.closed, r.settled},
		wanted: func(l *Letter) bool { return l.Retry == RetryAlways && r.mayRetry(l) },
	})
	if err != nil {
		return err
	}
	return r.settle(ctx, q)
}

// pass goes through a part of the queue, and sends the wanted letters again a page at a time.
type pass struct {
	within    span // that remains
	wanted    func(*Letter) bool
	before    int64 // unless it is 0, the pass ends at a letter that was not set aside before it
	requested bool
	size      int // of the last page, doubled if most of it was accepted
	over      bool
}

// The limits of a page. It is small while letters are refused, because new messages wait behind it.
const (
	smallestPage = 16
	largestPage  = 1024
	pageBytes    = 4 << 20
)

func (r *resender) sendAll(ctx context.Context, q *Queue, p *pass) error {
	for !p.over {
		if _, _, err := r.sendPage(ctx, q, p); err != nil {
			return err
		}
	}
	return nil
}

// sendPage takes the next step of a pass.
func (r *resender) sendPage(ctx context.Context, q *Queue, p *pass,
) (refused []*offer, accepted int, err error) {
	var page []*Letter
	size := max(p.size, smallestPage)
	bytes := 0
	reached := p.within.through
	p.over = true
	err = q.each(ctx, p.within, func(l *Letter) bool {
		tooNew := p.before != 0 && l.At >= p.before
		if tooNew || len(page) == size || bytes >= pageBytes {
			reached = l.ID - 1
			p.over = tooNew
			return false
		}
		if p.wanted(l) {
			page = append(page, l)
			bytes += l.Message.Cost()
		}
		return true
	})
	if err != nil {
		return nil, 0, err
	}
	p.within.after = reached
	refused, err = r.send(ctx, q, page, p.requested)
	p.size = smallestPage
	if 2*len(refused) < len(page) {
		p.size = min(2*size, largestPage)
	}
	return refused, len(page) - len(refused), err
}

// removeTimeout limits the removal of delivered letters, which goes on when the Store stops.
const removeTimeout = 5 * time.Second

// send gives letters to the bridge, waits for it, and removes all but those that stay refused.
func (r *resender) send(ctx context.Context, q *Queue, letters []*Letter, requested bool,
) (refused []*offer, err error) {
	finished := make(chan struct{}, len(letters))
	offers := make([]*offer, len(letters))
	for i, l := range letters {
		o := &offer{Letter: l, requested: requested, finished: finished, b: r.b}
		now := r.b.Nano()
		m := engine.MessageOf(l.Message, now)
		if l.Message.Expired(now) { // the operator wants it all the same
			m.Properties.MessageExpiryInterval = packets.Optional[uint32]{}
		}
		offers[i] = o
		r.sub.Offer(m, inproc.Stamp{ID: l.Message.ID, Arrived: l.Arrived}, l.Forwarded, o)
	}
	for range letters {
		select {
		case <-finished:
		case <-ctx.Done():
		}
	}
	var done Selection
	for _, o := range offers {
		if o.isDone() {
			done.IDs = append(done.IDs, o.ID)
		} else {
			refused = append(refused, o)
		}
	}
	if len(done.IDs) == 0 {
		return refused, ctx.Err()
	}
	r.changedAt = r.b.Nano()
	removing, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeTimeout)
	defer cancel()
	_, err = q.remove(removing, &done, "")
	return refused, cmp.Or(ctx.Err(), err)
}
