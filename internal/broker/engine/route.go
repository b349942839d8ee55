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
	if b.cluster != nil {
		return b.cluster.route(batch)
	}
	if batch.routed.packet.Retain {
		b.retain(batch)
	}
	matched = b.routeHere(batch)
	b.finishRouting(batch, matched)
	return matched, false
}

// route is Broker.route on a node of a cluster.
func (cl *Cluster) route(batch *Batch) (matched, leaseInDoubt bool) {
	b, r := cl.b, &batch.routed
	slot := cl.Routing().Enter() // before the message is retained; see retainedSoFar
	defer cl.Routing().Leave(slot)
	if r.packet.Retain {
		b.retain(batch)
	}
	leaseEpoch := cl.LeaseEpoch()
	if cl.RecordArrival(r) {
		matched = batch.matchAll()
		matched = b.routeLocal(batch, false) || matched
		matched = cl.node.Route(batch) || matched
		b.finishRouting(batch, matched)
	}
	if r.batch != nil {
		r.leaseEpoch = leaseEpoch // endRun checks the lease for several messages
	} else if leaseInDoubt = !cl.IsServingSince(leaseEpoch); leaseInDoubt {
		// The lease ended, or the state of the node was replaced, while the message was being
		// routed. So there may be subscribers that this node did not know.
		r.Refuse(packets.ServerUnavailable)
	}
	return matched, leaseInDoubt
}

// finishRouting counts the routed message, and decides what its acknowledgement waits for.
func (b *Broker) finishRouting(batch *Batch, matched bool) {
	r := &batch.routed
	b.traceRouted(r, matched)
	if b.topicCounts.On() && !r.groupsOnly {
		b.topicCounts.Add(r.packet.TopicName, len(r.packet.Payload))
	}
	b.AwaitStored(r)
	b.WeighLag(batch)
	b.holdBackAck(r)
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
			if t.s != nil && t.s.several.Load() && (!b.cfg.PerSubscription || t.s.stream() != nil) {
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

// routeHere routes a message to the sessions and shared groups of this node.
func (b *Broker) routeHere(batch *Batch) (matched bool) {
	matched = batch.matchAll()
	return b.routeLocal(batch, true) || matched
}

// RouteToSessions delivers the routed message to the subscriptions on this node that are not
// shared.
func (b *Broker) RouteToSessions(batch *Batch) {
	batch.matchAll()
	b.routeLocal(batch, false)
}
