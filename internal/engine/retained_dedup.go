package engine

import (
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/routes"
	core "github.com/shoalmq/shoal/internal/session"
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
	// replaces. others is for the topics that were removed from latest since they were too many.
	latest map[string]uint64
	others uint64
	// until is when no more messages are added to live, since those that are retained already have
	// all been routed; 0 before the retained messages are looked up.
	until int64
	// retained has the messages that were sent as retained ones, and may not have been routed yet.
	retained map[MsgID]struct{}
	done     bool // all retained messages are sent
}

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
	w := sub.retainedDedup.Load()
	if w == nil {
		return true
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, had := w.retained[r.id]; had {
		return false
	}
	switch {
	case w.done:
		if len(w.retained) == 0 {
			sub.retainedDedup.CompareAndSwap(w, nil)
		}
	case (w.until == 0 || r.nano < w.until) && len(w.live) < maxRetainedDedup:
		if w.live == nil {
			w.live = make(map[MsgID]struct{})
		}
		w.live[r.id] = struct{}{}
	}
	if s := sub.s; !w.done && s != nil && s.b.cluster != nil {
		w.replaces(r.packet.TopicName, s.b.cluster.rounds.NextRound())
	}
	return true
}

// replaces records that a message came for a topic, and the first round that begins after that. The
// caller holds w.mu.
func (w *retainedDedup) replaces(topic string, round uint64) {
	if len(w.latest) >= maxRetainedDedup {
		w.latest, w.others = nil, round
	}
	if w.latest == nil {
		w.latest = make(map[string]uint64)
	}
	if _, known := w.latest[topic]; !known {
		topic = strings.Clone(topic) // it may be in the same memory as a payload
	}
	w.latest[topic] = round
}

// awaits reports whether an ordinary message may still replace the retained message of a topic. The
// caller holds w.mu.
func (w *retainedDedup) awaits(topic string, rounds *routes.Rounds) bool {
	return max(w.latest[topic], w.others) > rounds.LastRound()
}

// undoAcceptLive is called if the message could not be delivered after acceptLive. The
// subscriber may still get it as a retained message.
func (sub *Subscription) undoAcceptLive(r *Routed) {
	if w := sub.retainedDedup.Load(); w != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		delete(w.live, r.id)
	}
}

// begin is called when the retained messages are looked up.
func (w *retainedDedup) begin(now int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.until = now + int64(RerouteTimeout)
}

// wasRouted reports whether the subscriber has a message already. The caller holds w.mu until it
// has sent the message and called wasRetained.
func (w *retainedDedup) wasRouted(m *core.Message) bool {
	_, had := w.live[m.ID]
	return had
}

// wasRetained records that a message was sent as a retained one, unless it is so old that it was
// routed long ago. The caller holds w.mu.
func (w *retainedDedup) wasRetained(m *core.Message, now int64) {
	if int64(m.Retained)+int64(RerouteTimeout) < now || len(w.retained) >= maxRetainedDedup {
		return
	}
	if w.retained == nil {
		w.retained = make(map[MsgID]struct{})
	}
	w.retained[m.ID] = struct{}{}
}

// takesRetained reports whether the subscriber gets a retained message, and records that.
func (w *retainedDedup) takesRetained(m *core.Message, now int64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.wasRouted(m) {
		return false
	}
	w.wasRetained(m, now)
	return true
}

// end is called when all retained messages are sent, or when none will be. Those that were sent
// may still be on their way as ordinary ones. After that, sub needs w no more.
func (w *retainedDedup) end(sub *Subscription) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.live, w.latest, w.done = nil, nil, true
	if len(w.retained) == 0 {
		sub.retainedDedup.CompareAndSwap(w, nil)
		return
	}
	time.AfterFunc(RerouteTimeout, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.retained = nil
		sub.retainedDedup.CompareAndSwap(w, nil)
	})
}

// skipRetained is called instead of Broker.sendRetained if the SUBSCRIBE has failed.
func (sub *Subscription) skipRetained(isNew bool) {
	if w := sub.retainedDedup.Load(); w != nil && sub.getsRetained(isNew) {
		w.end(sub)
	}
}

// skipSentAsRetained is called instead of deliver if the subscriber has had the message as a
// retained one. The acknowledgement waits until that is stored. If the publisher sends the message
// again, the subscriber does not get it.
func (b *Broker) skipSentAsRetained(sc *Batch, sub *Subscription) {
	r := &sc.routed
	qos := b.cfg.Compatibility.outgoing(sub.qos, r.QoS())
	if qos == 0 || sub.s == nil {
		return
	}
	filter := ""
	if b.cfg.PerSubscription {
		filter = sub.filter
	}
	s, e := sub.s, core.Entry{Msg: r.Message(), QoS: qos}
	s.mu.Lock()
	defer s.mu.Unlock()
	r.store = r.store || s.stores(&e)
	if r.origin != nil {
		s.recordFirstDelivery(sc, &e, filter)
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
