package mqtt

import (
	"cmp"
	"container/list"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/transport/client"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// outgoing is a message on its way to the other broker.
type outgoing struct {
	client.Publication

	c    *crossing
	lane *lane
	m    shoal.Message
	size int // about that of its packet
	// isLoose says that it crosses with QoS 0, and that no queue keeps it for that purpose.
	isLoose bool
	// done is called when it has ended. It is nil unless the message is sent by resendRetained.
	done func()

	// These are guarded by uplink.mu.
	number  uint64
	place   *list.Element      // in lane.waiting, or nil
	isRetry bool               // a stall has released it
	code    packets.ReasonCode // with which a held message was refused
}

// spare has the memory of messages that have crossed, since they are large.
var spare = sync.Pool{New: func() any { return new(outgoing) }}

// forwardedRule applies to a message from another bridge that no rule matches.
var forwardedRule = &Rule{QoS: 1}

// drain moves the messages of a queue into its lane, until the subscription or ctx ends.
func (c *crossing) drain(ctx context.Context, l *lane) error {
	var taken []*outgoing // more than one only at a barrier
	for {
		if len(taken) == 0 {
			online, err := c.uplink.awaitSpace(ctx, l)
			if err != nil {
				return err
			}
			o, err := c.take(online, l)
			if err != nil && online.Err() == nil || ctx.Err() != nil {
				return cmp.Or(ctx.Err(), err)
			}
			if err != nil { // the connection has ended
				continue
			}
			taken = append(taken, o)
		}
		if b := c.barrierFor(taken[0]); b != nil {
			behind, err := c.waitAt(ctx, b, l)
			if err != nil {
				return err
			}
			taken = append(taken, behind...)
			continue
		}
		if ctx.Err() != nil { // which also opens the barriers
			return ctx.Err()
		}
		c.add(taken[0])
		taken = slices.Delete(taken, 0, 1)
	}
}

// take waits until ctx ends for the next message of a queue that crosses the bridge.
func (c *crossing) take(ctx context.Context, l *lane) (_ *outgoing, err error) {
	for {
		o, _ := spare.Get().(*outgoing)
		o.c, o.lane = c, l
		if o.m, err = l.sub.Next(ctx); err != nil {
			return nil, err
		}
		if !c.inbound.Resend(c.ctx, &o.m) && c.prepare(o) {
			return o, nil
		}
	}
}

func (c *crossing) add(o *outgoing) {
	if dropped := c.uplink.add(o); dropped != nil {
		c.drop(dropped)
	}
}

// prepare makes the Publication of a message. It returns false if the message does not cross, and
// has then ended it.
func (c *crossing) prepare(o *outgoing) bool {
	m := &o.m
	topic, way := c.b.out.find(m.TopicName)
	var rule *Rule
	if way != nil {
		rule = way.rule
	} else if m.Forwarded() {
		topic, rule = m.TopicName, forwardedRule
	}
	_, isResent := m.Refusal()
	switch {
	case rule == nil && isResent:
		c.h.SetAside(m, shoal.Refusal{Reason: "no rule of Out matches the topic any more"})
		m.Acknowledge()
		return false
	case rule == nil: // the subscription belongs to a rule that was removed
		m.Acknowledge()
		return false
	case topics.ValidateName(topic) != nil:
		delivery.DeadLetter(c.ctx, c.h, delivery.LetterTopic(c.h.Name()), m, shoal.Refusal{
			Reason: fmt.Sprintf("the topic for the other broker is invalid: %.200q", topic),
		})
		return false
	case c.b.marks.wentOut(&m.Properties) || hops(&m.Properties) >= MaxHops:
		c.warnOfLoop(m.TopicName)
		m.Refuse()
		return false
	}
	o.Publication = client.Publication{
		TopicName: topic, Payload: m.Payload, QoS: min(rule.QoS, m.QoS), Owner: o,
		Retain: m.Retain && (!isResent || !c.overtaken.has(m)),
	}
	// A rule with QoS 0 must not fill the queue and make publishers wait during an outage.
	o.isLoose = !m.Queued() || o.QoS == 0 && m.QoS > 0 && !rule.discards()
	o.IsRepeated = !o.isLoose || m.Retain
	if v, ok := m.Properties.MessageExpiryInterval.Get(); ok {
		o.Expires = time.Now().Add(time.Duration(v) * time.Second).UnixNano()
	}
	if c.b.cfg.Version >= packets.V5 {
		// With the key and the time, a Shoal at the other end gives each copy the same ID.
		own := m.Properties.UserProperties
		own = session.AppendTime(session.WithKey(own, session.KeyFor(m.ID(), own)), m.Time())
		o.UserProperties = append(own, hop(c.b.marks.out)) //nolint:gocritic // own is a copy
		o.Properties = &m.Properties
		o.Arrived = m.Time().UnixNano()
	}
	o.size = session.SizeOf(topic, m.Payload, &m.Properties) + perMessage
	return true
}

// perMessage is about what the header and the bridge's User Properties add to a packet.
const perMessage = 100

// drop ends a QoS 0 message for which there is no connection, or no space.
func (c *crossing) drop(o *outgoing) {
	c.uplink.finish(o, false)
	if o.m.QoS == 0 { // which Refuse counts neither as dropped nor as delivered
		c.h.Drop(o.m.TopicName, 0, shoal.DropOffline)
	}
	o.m.Refuse()
}

// Ended implements client.Owner.
func (o *outgoing) Ended(why session.Why, code packets.ReasonCode) {
	c := o.c
	isAccepted := why == session.Acknowledged
	if o.Retain {
		c.overtaken.note(&o.m, isAccepted)
	}
	if _, isResent := o.m.Refusal(); why == session.Refused && isTemporary(code) && !isResent &&
		c.postpone(o, code) {
		return
	}
	if c.uplink.finish(o, isAccepted) {
		c.problems.Clear(partBusy)
	}
	switch {
	case isAccepted:
		if o.QoS > 0 && !c.hasSent.Swap(true) {
			c.problems.Clear(partRemote)
		}
		o.m.Acknowledge()
	case why == session.Expired:
		o.m.Refuse()
	case o.isLoose:
		c.h.Drop(o.m.TopicName, 0, shoal.DropTooLarge)
		o.m.Refuse()
	default:
		c.refused.Add(refusal{&o.m, errorOf(why, code, o.TopicName).Refusal()})
	}
	if o.done != nil {
		o.done()
	}
	if isAccepted {
		*o = outgoing{}
		spare.Put(o)
	}
}

// postpone has a message sent again that the other broker has refused for the present. It returns
// false if the message is to become a dead letter instead.
func (c *crossing) postpone(o *outgoing, code packets.ReasonCode) bool {
	topic := o.TopicName // o belongs to the uplink afterwards
	if !c.uplink.hold(o, code) {
		return false
	}
	if c.problems.Set(partBusy, errorOf(session.Refused, code, topic)) {
		c.h.Logger().Warn("the other broker cannot accept a message now; its topic waits",
			"topic", topic, "code", code.String())
	}
	return true
}

// giveUp makes a dead letter of a message that was held.
func (c *crossing) giveUp(o *outgoing) {
	c.refused.Add(refusal{&o.m, errorOf(session.Refused, o.code, o.TopicName).Refusal()})
	if o.done != nil {
		o.done()
	}
}
