package mqtt

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

// A broker that is busy refuses messages with a code that says so. The topic of such a message is
// then stalled: its later messages are held, so that they keep their order, and other topics go on.
// In each round of retries, the first message of each stalled topic is sent again. When it is
// accepted, the others follow in growing groups.
//
// Brokers use the same codes for a message that they will never accept. So after a while, the
// second message is sent directly behind the first. If the broker still refuses the first after it
// has accepted two later ones of the topic, it is not busy, and the first becomes a dead letter.

const (
	longestRetryPause = 10 * time.Second
	// probeAfter is how long the first message is tried alone, and probes how many later ones must
	// pass it.
	probeAfter = 2 * time.Second
	probes     = 2
	// finalTime is how long all refusals count as final after that.
	finalTime = 5 * time.Second
	// maxStall is how long a topic may be stalled while the broker accepts others. Its messages
	// would otherwise fill the buffer of their queue forever.
	maxStall = 10 * time.Minute
)

// isTemporary reports whether a broker that answers with code may accept the message later. Brokers
// use these codes if their store fails, or if a limit is reached.
func isTemporary(code packets.ReasonCode) bool {
	return code == packets.ImplementationSpecificError || code == packets.QuotaExceeded
}

// busy is the part of the uplink for stalled topics. It is guarded by uplink.mu.
type busy struct {
	stalls     map[string]*stall // by the topic on the other broker
	stalled    chan struct{}     // starts the rounds
	pauses     delivery.Backoff
	accepted   uint64 // counts the messages of QoS 1 and 2 that the other broker has accepted
	finalUntil time.Time
}

// stall is a topic whose first message the other broker has refused for the present.
type stall struct {
	held []*outgoing // in their order
	code packets.ReasonCode
	// released is the number of messages that are being sent, and group how many were sent
	// together.
	released, group int
	isRefused       bool // one of that group was

	// These start again when the first message is accepted.
	waited   time.Duration // in pauses before rounds; an outage does not count
	accepted uint64        // busy.accepted at the start
	passed   int           // the later messages that were accepted
}

// hold keeps a refused message for the next round. It returns false if the refusal is final.
func (u *uplink) hold(o *outgoing, code packets.ReasonCode) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	s := u.stalls[o.TopicName]
	if o.isRetry && s.passed >= probes && s.waited >= probeAfter {
		u.startFinalTime()
	}
	if time.Now().Before(u.finalUntil) {
		return false
	}
	if s == nil {
		s = &stall{accepted: u.accepted}
		u.stalls[o.TopicName] = s
		syncx.Notify(u.stalled)
	}
	if o.isRetry {
		o.isRetry = false
		s.released--
	}
	s.code = code
	s.isRefused = true
	i, _ := slices.BinarySearchFunc(s.held, o, func(a, b *outgoing) int {
		return cmp.Compare(a.number, b.number)
	})
	s.held = slices.Insert(s.held, i, o)
	return true
}

// finish is called for a message that has ended in any other way. It reports whether the last stall
// has ended with it.
func (u *uplink) finish(o *outgoing, isAccepted bool) (hasRecovered bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.ended(o)
	s := u.stalls[o.TopicName]
	hasPassed := s != nil && len(s.held) > 0 && s.held[0].number < o.number
	if isAccepted && o.QoS > 0 { // a message of QoS 0 has no answer
		u.accepted++
		if hasPassed {
			s.passed++
		}
	}
	if !o.isRetry {
		return false
	}
	s.released--
	if !hasPassed {
		*s = stall{held: s.held, released: s.released, group: s.group, accepted: u.accepted}
		u.pauses.Reset()
	}
	if s.released == 0 && !s.isRefused {
		u.release(s, 2*s.group)
	}
	if s.released+len(s.held) == 0 {
		delete(u.stalls, o.TopicName)
	}
	return len(u.stalls) == 0
}

// startFinalTime tries all stalled topics at once, since the other broker is not busy. The caller
// holds u.mu.
func (u *uplink) startFinalTime() {
	u.finalUntil = time.Now().Add(finalTime)
	for _, s := range u.stalls {
		if s.released == 0 {
			u.release(s, 1)
		}
	}
}

// release has the first n held messages sent. The caller holds u.mu.
func (u *uplink) release(s *stall, n int) {
	n = min(n, len(s.held))
	for _, o := range s.held[:n] {
		o.isRetry = true
		// A later retained message may have passed it.
		o.Retain = o.Retain && !o.c.overtaken.has(&o.m)
		o.lane.retries = append(o.lane.retries, o)
	}
	s.held = slices.Delete(s.held, 0, n)
	s.released, s.group, s.isRefused = n, n, false
	u.wake()
}

// round sends the first messages of the stalled topics again, after a pause. It returns those that
// have waited too long, and the next pause, which is 0 if no topic is stalled.
func (u *uplink) round(pause time.Duration) (bad []*outgoing, next time.Duration) {
	u.mu.Lock()
	defer u.mu.Unlock()
	var due []*stall
	for topic, s := range u.stalls {
		if s.released > 0 {
			continue
		}
		s.waited += pause
		if s.waited < maxStall || u.accepted == s.accepted {
			due = append(due, s)
			continue
		}
		for _, o := range s.held {
			o.code = s.code
			u.ended(o)
		}
		bad = append(bad, s.held...)
		delete(u.stalls, topic)
	}
	slices.SortFunc(due, func(a, b *stall) int {
		return cmp.Compare(a.held[0].number, b.held[0].number)
	})
	for _, s := range due {
		if s.waited >= probeAfter && len(s.held) > 1 && s.held[1].QoS > 0 {
			u.release(s, 2)
		} else {
			u.release(s, 1)
		}
	}
	if len(u.stalls) == 0 {
		u.pauses.Reset()
		return bad, 0
	}
	return bad, u.pauses.Next()
}

// retry runs the rounds until ctx ends.
func (c *crossing) retry(ctx context.Context) {
	for syncx.Await(ctx, c.uplink.stalled) == nil {
		for pause := firstPause; pause > 0 && syncx.Sleep(ctx, pause); {
			var bad []*outgoing
			bad, pause = c.uplink.round(pause)
			for _, o := range bad {
				c.giveUp(o)
			}
		}
		c.problems.Clear(partBusy)
	}
}
