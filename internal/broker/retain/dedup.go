package retain

import (
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Dedup keeps a new subscription from getting a message with RETAIN twice. Such a message
// is retained first and then routed, and in a cluster the two take different paths to the node of
// the subscriber. So a client that subscribes at that moment could get it both as a retained
// message and as an ordinary one. It gets the copy that is ready first.
//
// Another SUBSCRIBE with the same filter has a Dedup of its own, because retained messages
// are sent again for it [MQTT-3.8.4-4].
type Dedup struct {
	mu sync.Mutex
	// live has the messages that were routed to the subscription since it was made. It is
	// needed until all retained messages are sent.
	live map[core.ID]struct{}
	// latest has, for each topic, the round after which this node has applied the last ordinary
	// message; see routes.Rounds. Until then, the node may still have the retained message that it
	// replaces. others is for all topics that latest lacks, because they were too many or their
	// messages came before the client resumed its session.
	latest map[topicHash]uint64
	others uint64
	// until is when no more messages are added to live, since those that are retained already have
	// all been routed. It is 0 before the retained messages are looked up, and allRetainedSent in
	// the end.
	until int64
	// retained has the messages that were sent as retained ones, and may not have been routed yet.
	retained map[core.ID]struct{}
}

const allRetainedSent = -1

// topicHash stands for a topic as the key of a map. The name of a routed message cannot be a key,
// because it is in a buffer that the next packets overwrite. If two topics have the same hash, a
// retained message only waits for a round that it does not need.
type topicHash uint64

var topicSeed = maphash.MakeSeed()

func hashTopic(topic string) topicHash { return topicHash(maphash.String(topicSeed, topic)) }

// maxDedup bounds the messages that are remembered for a subscription. If it gets more
// messages with RETAIN at the moment when it is made, some may come twice.
const maxDedup = 1 << 14

// AcceptRouted reports whether the subscriber gets a message that is being routed, and records
// that. It clears holder if d is no longer needed. nextRound is nil without a cluster.
func (d *Dedup) AcceptRouted(holder *atomic.Pointer[Dedup], id core.ID, topic string,
	now int64, nextRound func() uint64,
) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, seen := d.retained[id]; seen {
		return false
	}
	switch {
	case d.until == allRetainedSent:
		if len(d.retained) == 0 {
			holder.CompareAndSwap(d, nil)
		}
	case (d.until == 0 || now < d.until) && len(d.live) < maxDedup:
		if d.live == nil {
			d.live = make(map[core.ID]struct{})
		}
		d.live[id] = struct{}{}
	}
	if d.until != allRetainedSent && nextRound != nil {
		d.replaces(topic, nextRound())
	}
	return true
}

// replaces records that a message came for a topic, and the first round that starts after that. The
// caller holds d.mu.
func (d *Dedup) replaces(topic string, round uint64) {
	if len(d.latest) >= maxDedup {
		d.latest = nil
		d.others = round
	}
	if d.latest == nil {
		d.latest = make(map[topicHash]uint64)
	}
	d.latest[hashTopic(topic)] = round
}

// RoundOf returns the round until which a routed message may replace the retained one of a topic.
func (d *Dedup) RoundOf(topic string) uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return max(d.latest[hashTopic(topic)], d.others)
}

// AwaitRound makes RoundOf return at least round, for all topics.
func (d *Dedup) AwaitRound(round uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.others = round
}

// ForgetRouted undoes AcceptRouted.
func (d *Dedup) ForgetRouted(id core.ID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.live, id)
}

// Begin is called when the retained messages are looked up.
func (d *Dedup) Begin(now int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.until != allRetainedSent {
		d.until = now + int64(dedup.RerouteTimeout)
	}
}

// wasRetained records that a message was sent as a retained one, unless it is so old that it was
// routed long ago. The caller holds d.mu.
func (d *Dedup) wasRetained(m *core.Message, now int64) {
	if int64(m.Retained)+int64(dedup.RerouteTimeout) < now || len(d.retained) >= maxDedup {
		return
	}
	if d.retained == nil {
		d.retained = make(map[core.ID]struct{})
	}
	d.retained[m.ID] = struct{}{}
}

// SendRetained calls send, unless m was routed to the subscriber. No message is accepted meanwhile.
// send reports whether the subscriber has got m, and so does SendRetained.
func (d *Dedup) SendRetained(m *core.Message, now int64, send func() bool) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, routed := d.live[m.ID]; routed || !send() {
		return false
	}
	d.wasRetained(m, now)
	return true
}

// TakesRetained is SendRetained for a caller that sends the message afterwards.
func (d *Dedup) TakesRetained(m *core.Message, now int64) bool {
	return d.SendRetained(m, now, func() bool { return true })
}

// End is called when all retained messages are sent, or when none will be. Those that were sent may
// still be on their way as ordinary ones. After that, it clears holder.
func (d *Dedup) End(holder *atomic.Pointer[Dedup]) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.live = nil
	d.latest = nil
	d.until = allRetainedSent
	if len(d.retained) == 0 {
		holder.CompareAndSwap(d, nil)
		return
	}
	time.AfterFunc(dedup.RerouteTimeout, func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.retained = nil
		holder.CompareAndSwap(d, nil)
	})
}
