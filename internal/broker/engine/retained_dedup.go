package engine

import (
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/broker/routes"
	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// retainedDedup keeps a new subscription from getting a message with RETAIN twice. Such a message
// is retained first and then routed, and in a cluster the two take different paths to the node of
// the subscriber. So a client that subscribes at that moment could get it both as a retained
// message and as an ordinary one. It gets the copy that is ready first.
//
// Another SUBSCRIBE with the same filter has a retainedDedup of its own, because retained messages
// are sent again for it [MQTT-3.8.4-4].
type retainedDedup struct {
	mu sync.Mutex
	// live has the messages that were routed to the subscription since it was made. It is
	// needed until all retained messages are sent.
	live map[MsgID]struct{}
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
	retained map[MsgID]struct{}
}

const allRetainedSent = -1

// topicHash stands for a topic as the key of a map. The name of a routed message cannot be a key,
// because it is in a buffer that the next packets overwrite. If two topics have the same hash, a
// retained message only waits for a round that it does not need.
type topicHash uint64

var topicSeed = maphash.MakeSeed()

func hashTopic(topic string) topicHash { return topicHash(maphash.String(topicSeed, topic)) }

// maxRetainedDedup bounds the messages that are remembered for a subscription. If it gets more
// messages with RETAIN at the moment when it is made, some may come twice.
const maxRetainedDedup = 1 << 14

// getsRetained reports whether retained messages are sent for a new subscription
// [MQTT-3.3.1-9..11]. isNew: the session had none with the same filter.
func (sub *Subscription) getsRetained(isNew bool) bool {
	return !sub.shared && (sub.retainHandling == 0 || sub.retainHandling == 1 && isNew)
}

// acceptLive reports whether the subscription gets a message with RETAIN that is being routed.
// It does not if the message was sent as a retained one.
func (sub *Subscription) acceptLive(r *Routed) bool {
	d := sub.retainedDedup.Load()
	if d == nil {
		return true
	}
	var nextRound func() uint64
	if s := sub.s; s != nil && s.b.cluster != nil {
		nextRound = s.b.cluster.rounds.NextRound
	}
	return d.acceptRouted(&sub.retainedDedup, r.id, r.packet.TopicName, r.nano, nextRound)
}

// acceptRouted reports whether the subscriber gets a message that is being routed, and records
// that. It clears holder if d is no longer needed. nextRound is nil without a cluster.
func (d *retainedDedup) acceptRouted(holder *atomic.Pointer[retainedDedup], id MsgID, topic string,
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
	case (d.until == 0 || now < d.until) && len(d.live) < maxRetainedDedup:
		if d.live == nil {
			d.live = make(map[MsgID]struct{})
		}
		d.live[id] = struct{}{}
	}
	if d.until != allRetainedSent && nextRound != nil {
		d.replaces(topic, nextRound())
	}
	return true
}

// replaces records that a message came for a topic, and the first round that begins after that. The
// caller holds d.mu.
func (d *retainedDedup) replaces(topic string, round uint64) {
	if len(d.latest) >= maxRetainedDedup {
		d.latest = nil
		d.others = round
	}
	if d.latest == nil {
		d.latest = make(map[topicHash]uint64)
	}
	d.latest[hashTopic(topic)] = round
}

// awaitsReplacement reports whether the subscription has got an ordinary message that may still
// replace the retained message of a topic.
func (sub *Subscription) awaitsReplacement(topic string, rounds *routes.Rounds) bool {
	d := sub.retainedDedup.Load()
	return d != nil && d.roundOf(topic) > rounds.LastRound()
}

// roundOf returns the round until which a routed message may replace the retained one of a topic.
func (d *retainedDedup) roundOf(topic string) uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return max(d.latest[hashTopic(topic)], d.others)
}

// awaitRound makes roundOf return at least round, for all topics.
func (d *retainedDedup) awaitRound(round uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.others = round
}

// undoAcceptLive is called if the message could not be delivered after acceptLive. The
// subscriber may still get it as a retained message.
func (sub *Subscription) undoAcceptLive(r *Routed) {
	if d := sub.retainedDedup.Load(); d != nil {
		d.forgetRouted(r.id)
	}
}

// forgetRouted undoes acceptRouted.
func (d *retainedDedup) forgetRouted(id MsgID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.live, id)
}

// begin is called when the retained messages are looked up.
func (d *retainedDedup) begin(now int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.until != allRetainedSent {
		d.until = now + int64(dedup.RerouteTimeout)
	}
}

// wasRetained records that a message was sent as a retained one, unless it is so old that it was
// routed long ago. The caller holds d.mu.
func (d *retainedDedup) wasRetained(m *core.Message, now int64) {
	if int64(m.Retained)+int64(dedup.RerouteTimeout) < now || len(d.retained) >= maxRetainedDedup {
		return
	}
	if d.retained == nil {
		d.retained = make(map[MsgID]struct{})
	}
	d.retained[m.ID] = struct{}{}
}

// sendRetained calls send, unless m was routed to the subscriber. No message is accepted meanwhile.
// send reports whether the subscriber has got m, and so does sendRetained.
func (d *retainedDedup) sendRetained(m *core.Message, now int64, send func() bool) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, routed := d.live[m.ID]; routed || !send() {
		return false
	}
	d.wasRetained(m, now)
	return true
}

// takesRetained is sendRetained for a caller that sends the message afterwards.
func (d *retainedDedup) takesRetained(m *core.Message, now int64) bool {
	return d.sendRetained(m, now, func() bool { return true })
}

// end is called when all retained messages are sent, or when none will be. Those that were sent may
// still be on their way as ordinary ones. After that, it clears holder.
func (d *retainedDedup) end(holder *atomic.Pointer[retainedDedup]) {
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

// skipRetained is called instead of Session.sendRetained if the SUBSCRIBE has failed.
func (sub *Subscription) skipRetained(isNew bool) {
	if d := sub.retainedDedup.Load(); d != nil && sub.getsRetained(isNew) {
		d.end(&sub.retainedDedup)
	}
}

// skipSentAsRetained is called instead of deliver if the subscriber has had the message as a
// retained one. The acknowledgement waits until that is stored. If the publisher sends the message
// again, the subscriber does not get it.
func (b *Broker) skipSentAsRetained(batch *Batch, sub *Subscription) {
	r := &batch.routed
	qos := b.cfg.Compatibility.outgoing(sub.qos, r.QoS())
	if qos == 0 || sub.s == nil {
		return
	}
	filter := ""
	if b.cfg.PerSubscription {
		filter = sub.filter
	}
	s := sub.s
	e := core.Entry{Msg: r.Message(), QoS: qos}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stores(&e) {
		r.storeFor(s)
	}
	if r.origin != nil {
		s.recordFirstDelivery(batch, &e, filter)
	}
}

// gotRetained records that the session has a retained message that its publisher may still send
// again, because the exchange is not over. The caller holds s.mu.
func (s *Session) gotRetained(e *core.Entry, sub *Subscription) {
	m := e.Msg
	if m.Origin == nil || e.QoS == 0 || s.b.cluster == nil {
		return
	}
	delivered := &s.b.cluster.State().Delivered
	topic := dedup.Recipient{Kind: dedup.Retained, Name: m.TopicName}
	if !delivered.Has(m.Publisher, m.Origin, topic) {
		return
	}
	to := dedup.Recipient{Kind: dedup.Session, Name: s.clientID}
	if s.b.cfg.PerSubscription {
		to.Filter = sub.filter
	}
	delivered.Take(m.Publisher, m.Origin, to, false)
}
