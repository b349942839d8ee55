package engine

import (
	"github.com/shoalmq/shoal/packets"
)

// target is an entry of the subscription index: a *Subscription, or the *Group of a shared one.
type target interface{ isTarget() }

// route sends the routed message to all matching subscribers: sessions on this node, one member of
// each shared group, and other nodes. If it has RETAIN, route also stores it as retained. It
// reports whether there are any subscribers. Afterwards Routed.Wait is what must complete before
// the message is acknowledged. If this node lost its lease meanwhile, leaseInDoubt is set, and the
// publisher must get no acknowledgement.
func (b *Broker) route(batch *Batch) (matched, leaseInDoubt bool) {
	r := &batch.routed
	if cl := b.cluster; cl != nil {
		slot := cl.Routing().Enter() // before the message is retained; see retainedSoFar
		defer cl.Routing().Leave(slot)
	}
	if r.packet.Retain {
		b.retain(batch)
	}
	if cl := b.cluster; cl != nil {
		leaseEpoch := cl.LeaseEpoch()
		defer func() {
			if r.batch != nil {
				r.leaseEpoch = leaseEpoch // endRun does this for several messages
				return
			}
			leaseInDoubt = !cl.IsServingSince(leaseEpoch)
			if leaseInDoubt {
				// The lease ended, or the state of the node was replaced, while the message was
				// being routed. So there may be subscribers that this node did not know.
				r.Refuse(packets.ServerUnavailable)
			}
		}()
		if !cl.RecordArrival(r) {
			return false, false
		}
	}
	matched = batch.matchAll()
	matched = b.routeLocal(batch, b.cluster == nil) || matched
	if b.cluster != nil {
		matched = b.cluster.node.Route(batch) || matched
	}
	b.traceRouted(r, matched)
	if b.topicCounts.On() && !r.groupsOnly {
		b.topicCounts.Add(r.packet.TopicName, len(r.packet.Payload))
	}
	b.AwaitStored(r)
	b.WeighLag(batch)
	b.holdBackAck(r)
	return matched, false // unless the deferred check of the lease fails
}

// AwaitStored makes the message wait for the journal if a durable session has taken it. A message
// that is redelivered within a shared group keeps waiting while the store fails. If it were refused
// instead, the sender would give it to another member as well.
func (b *Broker) AwaitStored(r *Routed) {
	switch {
	case !r.store || r.packet.QoS == 0: // whatever an interceptor has made of the QoS
	case r.groupsOnly:
		b.journalOfSpaces(r.spaces...).AwaitTaker(r)
	default:
		if r.linger > 0 {
			r.Pending().SetLinger(r.linger)
		}
		b.journalOfSpaces(r.spaces...).Await(r.Pending(), r.durability)
	}
}

// routeLocal delivers the message to the targets in batch.matches. It leaves out the shared groups
// unless toGroups is set, because in a cluster their members may be on any node.
func (b *Broker) routeLocal(batch *Batch, toGroups bool) (matched bool) {
	r := &batch.routed
	batch.overlap = batch.overlap[:0]
	batch.forgetLocals()
	for _, t := range batch.matches {
		switch t := t.(type) {
		case *Subscription:
			if r.groupsOnly {
				continue
			}
			matched = true
			if t.local != nil && len(t.local.subs) > 1 && batch.hasMatched(t.local) {
				continue // by another of its filters
			}
			if r.packet.Retain && !t.acceptLive(r) {
				b.skipSentAsRetained(batch, t)
				continue
			}
			if t.s != nil && t.s.several.Load() && (!b.cfg.PerSubscription || t.s.isStream()) {
				batch.overlap = append(batch.overlap, t)
				continue
			}
			b.deliverTo(batch, t)
		case *Group:
			if toGroups && !b.isActiveElsewhere(t) {
				matched = true
				if !b.DeliverShared(batch, t) {
					b.DropForGroup(batch)
				}
			}
		}
	}
	if len(batch.overlap) > 0 {
		b.deliverOverlapping(batch)
		clear(batch.overlap)
	}
	if r.toStore != nil { // only now, since it is stored after the entries of the other sessions
		b.broadcasts.toStore.Add(r.toStore)
		r.toStore = nil
	}
	return matched
}

// routeHere routes a message of the broker to the sessions and shared groups of this node.
func (b *Broker) routeHere(batch *Batch) {
	batch.matchAll()
	b.routeLocal(batch, true)
}

// RouteToSessions delivers the routed message to the subscriptions on this node that are not
// shared.
func (b *Broker) RouteToSessions(batch *Batch) {
	batch.matchAll()
	b.routeLocal(batch, false)
}
