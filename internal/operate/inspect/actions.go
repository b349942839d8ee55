package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// actOnClient is actOnOwner for an action on a client.
func actOnClient[Request, Answer any](ctx context.Context, in *Inspector, clientID string,
	limit time.Duration, ask call[Request, Answer], r Request,
) (a Answer, err error) {
	if err := refuseOwn(clientID); err != nil {
		return a, err
	}
	return actOnOwner(ctx, in, clientID, limit, ask, r)
}

// refuseOwn returns an error for the ClientID of a system session. An action that suits a client
// would erase a stream, or stop a bridge or a service.
func refuseOwn(clientID string) error {
	if !naming.IsReserved(clientID) {
		return nil
	}
	if stream, _, ok := naming.SplitStreamID(clientID); ok {
		return invalid("%.200q is the history of a stream, not a client; once the stream is removed, "+
			"delete it with shoalctl streams delete %.200s (in Go, streams.Delete)", clientID, stream)
	}
	return invalid("%.200q is a system session, not a client; once its bridge or "+
		"subscription is removed, delete it with shoalctl consumers delete %.200s (in Go, "+
		"Broker.DeleteConsumer)", clientID, consumerOf(clientID))
}

type disconnectRequest struct {
	ClientID string
	Options  DisconnectOptions
}

// Disconnect closes the connection of a client.
func (in *Inspector) Disconnect(ctx context.Context, clientID string, o DisconnectOptions) error {
	o.ReasonCode = cmp.Or(o.ReasonCode, packets.AdministrativeAction)
	redirects := o.ReasonCode == packets.UseAnotherServer || o.ReasonCode == packets.ServerMoved
	err := cmp.Or(checkText("Reason", o.Reason), checkText("ServerReference", o.ServerReference))
	switch {
	case !o.ReasonCode.IsError() || !o.ReasonCode.AllowedIn(packets.TypeDisconnect):
		return invalid("a server cannot disconnect with the reason code 0x%02X; use one such as "+
			"Administrative action (0x98)", byte(o.ReasonCode))
	case o.ServerReference != "" && !redirects:
		return invalid("a Server Reference needs the reason code Use another server (0x9C) or " +
			"Server moved (0x9D)")
	case err == nil:
		_, err = actOnClient(ctx, in, clientID, actionTimeout, in.disconnect,
			disconnectRequest{clientID, o})
	}
	return err
}

func (in *Inspector) serveDisconnect(ctx context.Context, r disconnectRequest) (none, error) {
	s, err := in.b.OwnedSession(ctx, r.ClientID)
	if err != nil {
		return none{}, err
	}
	return none{}, s.Disconnect(ctx, &errs.Error{
		ReasonCode: r.Options.ReasonCode, Reason: r.Options.Reason,
		ServerReference: r.Options.ServerReference,
	})
}

// DeleteSession ends the session of a client.
func (in *Inspector) DeleteSession(ctx context.Context, clientID string) error {
	if err := refuseOwn(clientID); err != nil {
		return err
	}
	return in.deleteSession(ctx, clientID)
}

// DeleteOwnSession implements inventory.Source.
func (in *Inspector) DeleteOwnSession(ctx context.Context, clientID string) error {
	return in.deleteSession(ctx, clientID)
}

func (in *Inspector) deleteSession(ctx context.Context, clientID string) error {
	inDoubt := false // a node has failed, perhaps after it had deleted the session
	ask := func(ctx context.Context, node, id string) (none, error) {
		_, err := in.delete(ctx, node, id)
		inDoubt = inDoubt || isInDoubt(err)
		return none{}, err
	}
	_, err := actOnOwner(ctx, in, clientID, actionTimeout, ask, clientID)
	if inDoubt && errors.Is(err, errs.ErrNoSession) {
		return nil
	}
	return err
}

func (in *Inspector) serveDelete(ctx context.Context, clientID string) (none, error) {
	return none{}, in.b.DeleteSession(ctx, clientID)
}

// ClearQueue drops the messages that wait in a session.
func (in *Inspector) ClearQueue(ctx context.Context, clientID string) (int, error) {
	return actOnClient(ctx, in, clientID, actionTimeout, in.clear, clientID)
}

func (in *Inspector) serveClear(ctx context.Context, clientID string) (int, error) {
	s, err := in.b.OwnedSession(ctx, clientID)
	if err != nil {
		return 0, err
	}
	return s.ClearQueue(ctx)
}

type subscriptionRequest struct {
	ClientID     string
	Subscription packets.Subscription
}

// Subscribe makes a subscription for a client.
func (in *Inspector) Subscribe(ctx context.Context, clientID string, s packets.Subscription) error {
	switch err := topics.ValidateFilter(s.TopicFilter); {
	case err != nil:
		return invalid("the filter is %.200q: %v", s.TopicFilter, err)
	case s.QoS > 2 || s.RetainHandling > 2:
		return invalid("QoS is %d and Retain Handling %d; each must be 0, 1 or 2", s.QoS,
			s.RetainHandling)
	case s.NoLocal && strings.HasPrefix(s.TopicFilter, sharePrefix):
		return invalid("a shared subscription must not have No Local [MQTT-3.8.3-4]")
	}
	// The session knows the prefix only while its client is connected.
	prefix := naming.TenantPrefix(tenantOf(clientID))
	if !strings.HasPrefix(matchOf(s.TopicFilter), prefix) {
		return invalid("the filter is %.200q; for this client it must start with %q, or have that "+
			"behind the name of a shared group", s.TopicFilter, prefix)
	}
	_, err := actOnClient(ctx, in, clientID, actionTimeout, in.subscribe,
		subscriptionRequest{clientID, s})
	return err
}

func (in *Inspector) serveSubscribe(ctx context.Context, r subscriptionRequest) (none, error) {
	s, err := in.b.OwnedSession(ctx, r.ClientID)
	if err != nil {
		return none{}, err
	}
	return none{}, s.Subscribe(ctx, &r.Subscription)
}

// Unsubscribe ends a subscription of a client.
func (in *Inspector) Unsubscribe(ctx context.Context, clientID, filter string) (bool, error) {
	if err := topics.ValidateFilter(filter); err != nil {
		return false, invalid("the filter is %.200q: %v", filter, err)
	}
	return actOnClient(ctx, in, clientID, actionTimeout, in.unsubscribe,
		subscriptionRequest{clientID, packets.Subscription{TopicFilter: filter}})
}

func (in *Inspector) serveUnsubscribe(ctx context.Context, r subscriptionRequest) (bool, error) {
	s, err := in.b.OwnedSession(ctx, r.ClientID)
	if err != nil {
		return false, err
	}
	return s.Unsubscribe(ctx, r.Subscription.TopicFilter)
}

// Drain drains a node at a rate of connections per second.
func (in *Inspector) Drain(ctx context.Context, node string, rate int) error {
	if err := cmp.Or(in.beginLocal(ctx), in.checkNode(node), in.checkNoWitness(node)); err != nil {
		return err
	}
	if rate < 0 {
		return invalid("the rate is %d; use connections per second, or 0 for the default", rate)
	}
	_, err := askNode(ctx, in, node, in.drain, rate)
	return err
}

func (in *Inspector) checkNoWitness(node string) error {
	if slices.Contains(in.witnesses(), node) {
		return invalid("node %s is a witness, and has no clients; it can be stopped as it is", node)
	}
	return nil
}

func (in *Inspector) serveDrain(ctx context.Context, rate int) (none, error) {
	return none{}, in.b.Drain(ctx, rate, true)
}

// Undrain makes a node accept connections again.
func (in *Inspector) Undrain(ctx context.Context, node string) error {
	if err := cmp.Or(in.beginLocal(ctx), in.checkNode(node), in.checkNoWitness(node)); err != nil {
		return err
	}
	_, err := askNode(ctx, in, node, in.undrain, none{})
	return err
}

func (in *Inspector) serveUndrain(ctx context.Context, _ none) (none, error) {
	return none{}, in.b.Listeners().Undrain(ctx)
}

// RemoveNode removes a node that is not running.
func (in *Inspector) RemoveNode(ctx context.Context, node string) error {
	if err := cmp.Or(in.beginLocal(ctx), in.checkNode(node)); err != nil {
		return err
	}
	if node == in.b.NodeName() {
		return fmt.Errorf("%w: it is the node that was asked; stop it, and ask another one",
			errs.ErrNodeRunning)
	}
	r, ok := in.cluster.Replicator().(membership.Reporter)
	if !ok {
		return errors.ErrUnsupported
	}
	ctx, cancel := context.WithTimeout(ctx, actionTimeout)
	defer cancel()
	if err := r.Remove(ctx, node); err != nil {
		return err
	}
	// The leader has removed the node. This one learns of it a moment later.
	ctx, cancel = context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	for in.checkNode(node) == nil && syncx.Sleep(ctx, membership.CallRetryInterval) {
	}
	return nil
}
