package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/naming"
)

// A consumer is a bridge or a durable subscription. Its messages and its dead letters are in the
// system sessions, which outlive it. The node with such a session need not be one that has the
// consumer, so each node reports both its sessions and the consumers that it has.

const consumersName = "consumers"

// Consumer is the internal form of shoal.Consumer.
type Consumer struct {
	Name        string
	Unused      bool
	Queued      int
	QueuedBytes int
	DeadLetters int
	ClientIDs   []string
}

// consumersAnswer is the answer of one node.
type consumersAnswer struct {
	Sessions []consumerSession
	InUse    []string // the names of consumers
}

type consumerSession struct {
	ClientID                       string
	Subscriptions, Messages, Bytes int
}

// consumerOf returns the name of the consumer to which a system session belongs. The session must
// not be that of a stream.
func consumerOf(clientID string) string {
	if name, ok := strings.CutPrefix(clientID, naming.BridgePrefix); ok {
		name, _, _ = strings.Cut(name, "@") // a spread bridge has a session on each node
		return name
	}
	if name, ok := strings.CutPrefix(clientID, naming.DeadLettersPrefix); ok {
		return name
	}
	return naming.SubscriptionLetters + strings.TrimPrefix(clientID, engine.ReservedPrefix)
}

// SetConsumers must be called before the broker starts. declared returns the names of the consumers
// that this node has, even while they have not subscribed.
func (in *Inspector) SetConsumers(declared func() []string) { in.describers.consumers = declared }

// Consumers describes the consumers that have sessions, sorted by name.
func (in *Inspector) Consumers(ctx context.Context) ([]Consumer, error) {
	sessions, inUse, err := in.askForConsumers(ctx)
	if err != nil {
		return nil, err
	}
	byName := make(map[string]Consumer)
	for _, s := range sessions {
		name := consumerOf(s.ClientID)
		c := byName[name]
		c.Name = name
		c.Unused = !inUse[name]
		c.ClientIDs = append(c.ClientIDs, s.ClientID)
		if strings.HasPrefix(s.ClientID, naming.DeadLettersPrefix) {
			c.DeadLetters += s.Messages
		} else {
			c.Queued += s.Messages
			c.QueuedBytes += s.Bytes
		}
		byName[name] = c
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b Consumer) int {
		return strings.Compare(a.Name, b.Name)
	}), nil
}

// askForConsumers returns the sessions of all nodes, sorted by ClientID, and the names of the
// consumers that any node has. It needs all answers, because a silent node may have a consumer.
func (in *Inspector) askForConsumers(ctx context.Context,
) (sessions []consumerSession, inUse map[string]bool, _ error) {
	if err := in.begin(ctx); err != nil {
		return nil, nil, err
	}
	var index uint64
	if in.cluster != nil {
		index = in.cluster.State().MembershipIndex()
	}
	inUse = make(map[string]bool)
	for _, r := range askAll(ctx, in.members(), in.consumers, index) {
		switch {
		case r.err == nil:
		case ctx.Err() != nil:
			return nil, nil, ctx.Err()
		default:
			return nil, nil, &UnansweredError{[]Unanswered{unanswered(r.node, r.err)}}
		}
		sessions = append(sessions, r.answer.Sessions...)
		for _, name := range r.answer.InUse {
			inUse[name] = true
		}
	}
	// Two nodes may report a session that is moving. The fuller copy counts.
	slices.SortFunc(sessions, func(a, b consumerSession) int {
		return cmp.Or(strings.Compare(a.ClientID, b.ClientID), b.Messages-a.Messages)
	})
	return slices.CompactFunc(sessions, func(a, b consumerSession) bool {
		return a.ClientID == b.ClientID
	}), inUse, nil
}

// serveConsumers answers a node whose membership index is index; see partRequest.
func (in *Inspector) serveConsumers(ctx context.Context, index uint64,
) (a consumersAnswer, _ error) {
	if in.cluster != nil && !in.cluster.IsUp() {
		return a, errs.ErrNotServing
	}
	if err := in.b.AwaitSessions(ctx, index); err != nil {
		return a, err
	}
	a.InUse = in.describers.consumers()
	for _, id := range in.b.ReservedIDs().All() {
		if !strings.HasPrefix(id, naming.StreamPrefix) {
			a.InUse = append(a.InUse, consumerOf(id))
		}
	}
	// The streams and the clients of tenants have the reserved prefix too, and may be very many.
	for _, span := range []struct{ first, end string }{
		{engine.ReservedPrefix, naming.StreamPrefix},
		{afterAll(naming.StreamPrefix), naming.TenantRoot},
		{afterAll(naming.TenantRoot), afterAll(engine.ReservedPrefix)},
	} {
		in.b.Sessions().From(span.first, func(s *engine.Session) bool {
			if s.ClientID() >= span.end {
				return false
			}
			c, _, exists := s.Summary()
			found := consumerSession{
				ClientID: c.ClientID, Subscriptions: c.Subscriptions,
				Messages: c.Queued + c.InFlight, Bytes: c.QueuedBytes,
			}
			if exists && !found.isOfService() {
				a.Sessions = append(a.Sessions, found)
			}
			return true
		})
	}
	return a, nil
}

// isOfService reports whether a session only chooses the node on which a service runs.
func (s *consumerSession) isOfService() bool {
	name := strings.TrimPrefix(s.ClientID, engine.ReservedPrefix)
	return s.Subscriptions == 0 && s.Messages == 0 && !strings.Contains(name, "/")
}

// afterAll returns the first text that follows all those with a prefix that ends with a slash.
func afterAll(prefix string) string { return strings.TrimSuffix(prefix, "/") + "0" }

// DeleteConsumer deletes the sessions of a consumer that no node has.
func (in *Inspector) DeleteConsumer(ctx context.Context, name string) error {
	sessions, inUse, err := in.askForConsumers(ctx)
	if err != nil {
		return err
	}
	if inUse[name] {
		return invalid("%.200q is in use; remove the bridge or the subscription from all nodes first",
			name)
	}
	sessions = slices.DeleteFunc(sessions, func(s consumerSession) bool {
		return consumerOf(s.ClientID) != name
	})
	if len(sessions) == 0 && inUse[name+naming.LockSuffix] {
		return invalid("%.200q is a service, and has no messages", name)
	}
	if len(sessions) == 0 {
		return fmt.Errorf("%w: nothing is left of %.200q; give the name of a bridge, or %sNAME",
			errs.ErrNoSession, name, naming.SubscriptionLetters)
	}
	for _, s := range sessions {
		err := in.DeleteOwnSession(ctx, s.ClientID)
		if err != nil && !errors.Is(err, errs.ErrNoSession) {
			return err
		}
	}
	return nil
}
