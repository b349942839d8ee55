package engine

import (
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
)

// This file converts a session to the records of package sessionkv, and back.

// wholeOps returns the Ops that write the subscriptions, messages and received identifiers into
// an empty Space. The caller holds s.mu.
func (s *Session) wholeOps() []kv.Op {
	return s.wholeOpsWith(func(e *core.Entry) kv.Op { return sessionkv.EntryOp(s.clientID, e) })
}

// wholeOpsWith is wholeOps with another record for the entries.
func (s *Session) wholeOpsWith(entryOp func(*core.Entry) kv.Op) (ops []kv.Op) {
	for sub := range s.subs.All() {
		ops = append(ops, SubscriptionOp(s.clientID, sub))
	}
	s.queue.EachStored(func(e *core.Entry) {
		if !s.stores(e) {
			return
		}
		ops = append(ops, entryOp(e))
		if e.PacketID != 0 {
			ops = append(ops, sessionkv.StateOp(s.clientID, e))
		}
	})
	if s.expiry > 0 {
		for _, id := range s.queue.Unreleased() {
			ops = append(ops, sessionkv.ReceivedOp(s.clientID, id, true))
		}
	}
	return ops
}

// SubscriptionOp returns the Op that stores a subscription.
func SubscriptionOp(client string, sub *Subscription) kv.Op {
	return sessionkv.SubscriptionOp(client, sub.filter, AppendSubscription(record.New(), sub))
}

// AppendSubscription appends the record of a subscription. That of a suspended one has one more
// byte. The caller holds the lock of its session, if it has one.
func AppendSubscription(b []byte, sub *Subscription) []byte {
	b = sub.stored().Append(b)
	if sub.s != nil && sub.s.restrictions.Suspends(sub.filter) {
		b = codec.AppendBool(b, true)
	}
	return b
}

// readSuspension reads the rest of a record after readSubscription.
func (b *Broker) readSuspension(r *codec.Reader) decision {
	return decision{Restriction: b.access.StoredRestriction(r.More() && r.Bool())}
}

// stored returns what is stored of the subscription, except for a suspension.
func (sub *Subscription) stored() *sessionkv.Subscription {
	return &sessionkv.Subscription{
		Subscription: packets.Subscription{
			TopicFilter: sub.filter, QoS: sub.qos, NoLocal: sub.noLocal,
			RetainAsPublished: sub.retainAsPublished, RetainHandling: sub.retainHandling,
		},
		IDs: sub.ids(), Watermarks: sub.watermarks, Cursor: sub.cursor(),
		RetainedPending: sub.retainedPending,
	}
}

// readSubscription reads a sessionkv.Subscription. It returns nil without an error for a
// subscription that this broker does not allow.
func (b *Broker) readSubscription(clientID string, r *codec.Reader) (*Subscription, error) {
	stored := sessionkv.ReadSubscription(r)
	if r.Err() != nil {
		return nil, r.Err()
	}
	sub, err := b.parseSubscription(clientID, &stored.Subscription, stored.IDs)
	if err != nil {
		// The broker's Capabilities have been reduced since the client subscribed.
		b.log.Warn("a stored subscription is no longer valid and is removed",
			"topic", stored.TopicFilter, "error", err)
		return nil, nil
	}
	sub.watermarks = b.cluster.shareWatermarks(stored.Watermarks)
	sub.setCursor(stored.Cursor)
	sub.retainedPending = stored.RetainedPending
	return sub, nil
}
