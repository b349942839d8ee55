package inspect

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// This file says what a session would do with a message that one of its subscriptions matches.

// outlook is an engine.Delivery for one message.
type outlook struct {
	*engine.Delivery
	QoS       packets.QoS // with which the client would get it
	Size      int         // of the PUBLISH
	QueueFull bool
	// UsualSize is the average size of the payloads in the queue, and FullForUsual says that there
	// is no space for another such message.
	UsualSize    int
	FullForUsual bool
	// MayHaveExpired says that a full queue takes the message until its part on disk has been
	// searched.
	MayHaveExpired bool
	BrokerFull     bool // see limits.Total
}

// outlook is for a subscription with the QoS subscribed and these Subscription Identifiers.
func (x *explainer) outlook(subscribed packets.QoS, ids []uint32) outlook {
	d, r := x.delivery, x.r
	o := outlook{Delivery: d, QoS: min(subscribed, r.QoS.Value)}
	if d.UpgradesQoS {
		o.QoS = subscribed
	}
	name := strings.TrimPrefix(r.Topic, d.Conn.Mount)
	p := packets.Publish{TopicName: name, QoS: o.QoS, PacketID: 1}
	p.Properties.SubscriptionIdentifiers = ids
	o.Size = limits.PublishSize(&p, d.Conn.Version, r.PayloadSize)
	if d.IsProtected {
		return o
	}
	overhead := (&core.Message{TopicName: r.Topic}).Cost()
	cost := overhead + r.PayloadSize
	var own core.Size
	own, o.MayHaveExpired = d.Queue.For(cost)
	if n, bytes := own.Len+d.Missed.Len, own.Bytes+d.Missed.Bytes; n > 0 {
		o.QueueFull = n >= x.detail.QueueLimit || bytes+cost > x.detail.QueueBytesLimit
		o.UsualSize = max(0, bytes/n-overhead)
		o.FullForUsual = bytes+bytes/n > x.detail.QueueBytesLimit
	}
	if d.Charge != nil {
		denier, _ := d.Charge.Denier(limits.Size(own), d.Listed, cost, false)
		o.BrokerFull = denier != nil
	}
	return o
}

// checkCopies reports on the copy of the message that fares best. A client gets one copy for each
// subscription that is shared or reads a stream, and one for all others, each with its own QoS.
func (x *explainer) checkCopies(subs []monitor.ClientSubscription) {
	copies := [][]monitor.ClientSubscription{nil} // the first is for the others
	for _, sub := range subs {
		_, isReader := x.readerOf(sub.TopicFilter)
		if isReader || strings.HasPrefix(sub.TopicFilter, sharePrefix) {
			copies = append(copies, []monitor.ClientSubscription{sub})
		} else {
			copies[0] = append(copies[0], sub)
		}
	}
	var best explainer
	bestRank := len(verdicts)
	overflows := false // a copy does not fit into the queue
	for _, subs := range copies {
		if len(subs) == 0 {
			continue
		}
		one := *x
		rank := 0
		one.Findings = nil
		one.checkDelivery(subs)
		for _, f := range one.Findings {
			rank = max(rank, slices.Index(verdicts, f.Verdict))
			overflows = overflows || f.Cause == causeQueueFull
		}
		if rank < bestRank || rank == bestRank && one.QoS > best.QoS {
			best, bestRank = one, rank
		}
	}
	x.QoS = best.QoS
	x.Findings = append(x.Findings, best.Findings...)
	if overflows && best.QoS == 0 && verdicts[bestRank] == delivered {
		x.add(maybe, causeQueueFull, "The queue of %q has no space for the copy of another subscription. "+
			"That loss may end the connection before the copy of QoS 0 is sent.", x.r.ClientID)
	}
}

// checkDelivery checks what the session does with a message that it is offered.
func (x *explainer) checkDelivery(subs []monitor.ClientSubscription) {
	var subscribed packets.QoS
	var ids []uint32
	for i := range subs {
		subscribed = max(subscribed, subs[i].QoS)
		if subs[i].Identifier != 0 {
			ids = append(ids, subs[i].Identifier)
		}
	}
	o := x.outlook(subscribed, ids)
	x.QoS = o.QoS
	if most := o.Conn.MaximumPacketSize; most > 0 && o.Size > most {
		x.add(notDelivered, causeTooLarge, "The PUBLISH has %d bytes, and the Maximum Packet Size in "+
			"the CONNECT of %q is %d.", o.Size, x.r.ClientID, most)
	}
	if _, isReader := x.readerOf(subs[0].TopicFilter); isReader {
		x.QoS = subscribed
		x.checkReading()
	} else if o.QoS > 0 {
		x.checkQueue(&o)
	} else if !x.present {
		x.in.addBan(&x.Explanation, notDelivered, x.Client)
		x.add(notDelivered, causeOffline, "%q is not connected, and QoS 0 messages are not "+
			"queued. Both the PUBLISH and the subscription need QoS 1 or 2.", x.r.ClientID)
	} else if o.OutboxFull {
		verdict := maybe // Limits.BurstBytes may leave room
		if x.hasJustDropped(metrics.DropSlowConsumer) {
			verdict = notDelivered
		}
		x.add(verdict, causeSlowConsumer, "%q reads too slowly: %d bytes wait for it, and messages of "+
			"QoS 0 are dropped unless it catches up (Limits.QoS0Bytes and QoS0Wait).", x.r.ClientID,
			x.detail.Connection.OutboxBytes)
	}
	if o.Intercepted {
		x.add(maybe, causeIntercepted, "A DeliverInterceptor of the application was not asked, and may "+
			"refuse the message. A trace shows what it does.")
	}
}

// checkQueue checks a QoS 1 or 2 message.
func (x *explainer) checkQueue(o *outlook) {
	c := x.Client
	switch {
	case o.StoreFails:
		x.add(notDelivered, causeStoreAway, "The store fails, so messages for persistent sessions "+
			"are refused.")
	case o.BacklogFull:
		x.add(notDelivered, causeOverLimit, "A disk is nearly full, or the backlog is at its limit "+
			"(WithBacklogLimit; limits.backlog-bytes), so messages for clients that are offline or "+
			"behind are refused.")
	case o.Refuses:
		x.add(notDelivered, causeQueueFull, "The queue of %q is full, so the message would be refused "+
			"(WithRefuseWhenFull and WithDropWhenFull; limits.refuse-when-full and drop-when-full), "+
			"unless it is for a shared group in which another member has capacity.", c.ClientID)
	case o.BrokerFull:
		x.add(notDelivered, causeOverLimit, "The queues of all sessions together, or of the tenant, "+
			"are full (TotalLimits.QueuedBytes; limits.total; or the limit "+
			"queued-bytes of the tenant).")
	case o.QueueFull && o.MayHaveExpired:
		x.add(maybe, causeQueueFull, "The queue of %q is full. The message stays only if enough of "+
			"those on disk have expired.", c.ClientID)
	case o.QueueFull:
		x.addQueueFull(o.WhenFull)
	case o.FullForUsual && x.r.PayloadSize == 0:
		// Nobody has given a size, and an empty message would still fit.
		x.addQueueFull(o.WhenFull)
		f := &x.Findings[len(x.Findings)-1]
		f.Text += fmt.Sprintf(" That is for a payload of %d bytes, as in the queue; a smaller one may "+
			"still fit.", o.UsualSize)
		if !x.hasJustDropped(metrics.DropQueueFull) {
			f.Verdict = maybe
		}
	}
	switch {
	case !x.present:
		x.in.addBan(&x.Explanation, queued, c)
		text := fmt.Sprintf("%q is not connected. The message would wait in its session, behind %d "+
			"others", c.ClientID, c.Queued+c.InFlight)
		if at := x.detail.ExpiresAt; !at.IsZero() {
			text += ", until the session expires at " + at.UTC().Format(time.RFC3339)
		}
		x.add(queued, causeOffline, "%s.", text)
	case c.Queued > 0 || o.WindowFull:
		x.add(queued, causeBacklog, "%q has not acknowledged %d messages, and %d more wait before "+
			"this one. The oldest is %v old.", c.ClientID, c.InFlight, c.Queued,
			x.detail.OldestAge.Round(time.Millisecond))
	}
}

// recentDrop is how long a dropped message shows that the client is not catching up.
const recentDrop = time.Minute

func (x *explainer) hasJustDropped(reason metrics.DropReason) bool {
	return slices.ContainsFunc(x.Drops, func(d monitor.DropCount) bool {
		return d.Reason == string(reason) && time.Since(d.LastAt) < recentDrop
	})
}

func (x *explainer) addQueueFull(policy limits.QueuePolicy) {
	c := x.Client
	full := fmt.Sprintf("The queue of %q is full: it has %d messages with %d bytes, and the limits "+
		"are %d and %d (Limits.QueuedMessages and QueuedBytes; limits.queued-messages and "+
		"limits.queued-bytes, unless its user or its group has limits).", c.ClientID,
		c.Queued+c.InFlight, c.QueuedBytes, x.detail.QueueLimit, x.detail.QueueBytesLimit)
	waits := policy == limits.QueueWait || policy == limits.QueueWaitAlways
	switch {
	case policy == limits.QueueDropOldest && c.Queued > 0:
		x.add(maybe, causeQueueFull, "%s The oldest message would be dropped for this one, which "+
			"later ones may push out too.", full)
	case waits && x.present && !x.hasJustDropped(metrics.DropQueueFull):
		x.add(maybe, causeQueueFull, "%s The message would be taken only if the client is still "+
			"acknowledging others.", full)
	default:
		x.add(notDelivered, causeQueueFull, "%s The message would be dropped.", full)
	}
}
