package engine

import (
	"github.com/shoalmq/shoal/internal/broker/routes"
	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// A new subscription gets a message with RETAIN either as a retained one or as an ordinary one, but
// not as both; see retain.Dedup.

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
	return d.AcceptRouted(&sub.retainedDedup, r.id, r.packet.TopicName, r.nano, nextRound)
}

// awaitsReplacement reports whether the client has got an ordinary message that may still replace
// the retained message of a topic. If the client has sent the filter again, that message went to
// the subscription of the replay or to the current one.
func (rp *replay) awaitsReplacement(current *Subscription, topic string, rounds *routes.Rounds,
) bool {
	round := rp.dedup.RoundOf(topic)
	if d := current.retainedDedup.Load(); d != nil {
		round = max(round, d.RoundOf(topic))
	}
	return round > rounds.LastRound()
}

// undoAcceptLive is called if the message could not be delivered after acceptLive. The
// subscriber may still get it as a retained message.
func (sub *Subscription) undoAcceptLive(r *Routed) {
	if d := sub.retainedDedup.Load(); d != nil {
		d.ForgetRouted(r.id)
	}
}

// skipRetained is called instead of Session.sendRetained if the SUBSCRIBE has failed.
func (sub *Subscription) skipRetained(isNew bool) {
	if d := sub.retainedDedup.Load(); d != nil && sub.getsRetained(isNew) {
		d.End(&sub.retainedDedup)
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
	s := sub.s
	e := core.Entry{Msg: r.Message(), QoS: qos}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stores(&e) {
		r.storeFor(s)
	}
	if r.origin != nil {
		s.recordFirstDelivery(batch, &e, b.filterOf(sub))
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
