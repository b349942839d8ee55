package streams

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// For the broker, a subscription to $stream/… is an ordinary one, to whose topics nobody publishes.
// So it is authorized, stored and moved like any other. While its client is connected, a replay
// reads the stream and gives the messages to the session. The replay never changes to another way
// of delivery when it has caught up, so there is no moment at which it could skip or repeat.

// clients has the replays of the clients that are connected to this node.
type clients struct {
	p *parts

	mu       sync.Mutex
	byClient map[string]*client
}

// client has replays by their filters. It is guarded by clients.mu.
type client struct {
	running map[string]*replay
	pending map[string]*replay // that begin with their SUBACK
}

func (cs *clients) init(p *parts) {
	cs.p = p
	cs.byClient = make(map[string]*client)
}

// visit calls fn with the lock held.
func (cs *clients) visit(clientID string, fn func(c *client)) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.byClient[clientID]
	if c == nil {
		c = &client{running: make(map[string]*replay), pending: make(map[string]*replay)}
		cs.byClient[clientID] = c
	}
	fn(c)
}

// replace ends the replay of a subscription, if there is one, and starts rp unless that is nil.
func (cs *clients) replace(clientID, filter string, rp *replay) {
	var old *replay
	cs.visit(clientID, func(c *client) {
		old = c.running[filter]
		delete(c.running, filter)
	})
	if old != nil {
		old.stop()
	}
	if rp != nil {
		cs.visit(clientID, func(c *client) {
			c.running[filter] = rp
			rp.start()
		})
	}
}

// ReservedTopics implements [shoal.TopicReserver].
func (*Streams) ReservedTopics() []string { return []string{streamname.Level} }

// InterceptConnect implements [shoal.ConnectInterceptor]. It creates the histories of a new tenant.
//
//go:noinline
func (s *Streams) InterceptConnect(ctx context.Context, e *shoal.ConnectEvent) error {
	if err := partsOf(s).AwaitSubscribed(ctx, e.Client.ClientID); err != nil {
		return errors.Join(shoal.ErrTryAgain, err)
	}
	return nil
}

// InterceptSubscribe implements [shoal.SubscribeInterceptor]. It finds where a client starts.
//
//go:noinline
func (s *Streams) InterceptSubscribe(ctx context.Context, e *shoal.SubscribeEvent) error {
	filter := e.Subscription.TopicFilter
	if shared, ok, _ := topics.ParseShare(filter); ok && readsStream(shared.Filter, "") {
		return &shoal.Error{
			ReasonCode: packets.SharedSubscriptionsNotSupported,
			Reason:     "a stream cannot be read by a shared subscription",
		}
	}
	if !readsStream(filter, "") {
		return nil
	}
	e.Subscription.QoS = min(e.Subscription.QoS, 1)
	return errs.Public(partsOf(s).clients.prepare(ctx, &e.Client, filter, offsetOf(e.UserProperties)))
}

func readsStream(filter, _ string) bool {
	_, ok := streamname.Parse(filter)
	return ok
}

// prepare finds the position for a subscription that is about to be made. A client that subscribes
// to the same filter again goes on where it is, unless it gives another offset.
func (cs *clients) prepare(ctx context.Context, info *shoal.ClientInfo, filter, offset string,
) error {
	rp, err := cs.newReplay(info, filter, offset)
	if err != nil {
		return err
	}
	var old *replay
	readers := len(cs.p.slots)
	cs.visit(info.ClientID, func(c *client) {
		old = cmp.Or(c.pending[filter], c.running[filter])
		readers += len(c.pending)
	})
	isSame := func(other, _ string) bool { return other == filter }
	exists := len(rp.cursor.session.Subscriptions(isSame)) > 0
	if exists && old != nil && offset == "" {
		return nil
	}
	if exists && old != nil && offset == old.offsetInUse(ctx) {
		return nil
	}
	if !exists && readers >= cap(cs.p.slots) {
		return errTooManyReaders
	}
	err = rp.begin(ctx, exists && old == nil)
	switch {
	case errors.Is(err, stream.ErrBeyondEnd):
		return badFilter("the stream has not reached the position %d", rp.reader.position())
	case err != nil:
		return &errs.Error{
			ReasonCode: packets.ImplementationSpecificError, Err: err,
			Reason: "the stream cannot be read now; subscribe again later",
		}
	}
	cs.visit(info.ClientID, func(c *client) { c.pending[filter] = rp })
	return nil
}

// newReplay checks the filter and the offset of a connected client.
func (cs *clients) newReplay(info *shoal.ClientInfo, filter, offset string) (*replay, error) {
	p := cs.p
	f, _ := streamname.Parse(filter)
	start, err := parseStart(f.Start, offset, time.Unix(0, p.engine.Clock().Wall()))
	if err != nil {
		return nil, err
	}
	r, err := p.readerFor(f.Stream, f.Tenant, f.FullTopics(), start)
	if err != nil {
		return nil, badFilter("there is no stream %.80q", f.Stream)
	}
	if !p.hasLevel() {
		return nil, &errs.Error{
			ReasonCode: packets.ImplementationSpecificError,
			Reason:     "streams begin to work when all nodes of the server are upgraded",
		}
	}
	session := p.engine.Sessions().Live(info.ClientID)
	if session == nil {
		return nil, engine.ErrSessionBusy
	}
	sender := session.NewSender(filter)
	return &replay{
		p: p, reader: r, offset: offset, isV5: info.Version == packets.V5,
		isPersistent: sender.IsPersistent(),
		cursor: &cursor{
			cursorRecord: cursorRecord{owner: strings.Clone(info.ClientID)},
			key:          clientKey(info.ClientID, filter), session: session, sender: sender,
		},
	}, nil
}

// Subscribed implements [shoal.SubscriptionObserver]. It begins the replay.
//
//go:noinline
func (s *Streams) Subscribed(e shoal.SubscribedEvent) {
	filter := e.Subscription.TopicFilter
	if !readsStream(filter, "") {
		return
	}
	cs := &partsOf(s).clients
	var rp *replay
	cs.visit(e.ClientID, func(c *client) {
		rp = c.pending[filter]
		delete(c.pending, filter)
	})
	if rp != nil {
		cs.replace(e.ClientID, filter, rp)
	}
}

// Connected implements [shoal.ConnectObserver]. It resumes the replays of a session.
//
//go:noinline
func (s *Streams) Connected(e shoal.ConnectedEvent) {
	if e.SessionPresent {
		partsOf(s).clients.resume(&e.Client)
	}
}

func (cs *clients) resume(info *shoal.ClientInfo) {
	session := cs.p.engine.Sessions().Live(info.ClientID)
	if session == nil {
		return
	}
	for _, sub := range session.Subscriptions(readsStream) {
		filter := sub.TopicFilter
		isGiven := false // by a ConnectInterceptor
		cs.visit(info.ClientID, func(c *client) {
			isGiven = c.pending[filter] != nil || c.running[filter] != nil
		})
		if isGiven {
			continue
		}
		rp, err := cs.newReplay(info, filter, "")
		if err != nil {
			cs.p.engine.Logger().Warn("a session cannot go on reading a stream",
				"client_id", info.ClientID, "topic", filter, "error", err)
			continue
		}
		cs.replace(info.ClientID, filter, rp)
	}
}

// Unsubscribed implements [shoal.UnsubscriptionObserver]. It ends the replay.
//
//go:noinline
func (s *Streams) Unsubscribed(e shoal.UnsubscribedEvent) {
	if readsStream(e.TopicFilter, "") {
		partsOf(s).clients.replace(e.ClientID, e.TopicFilter, nil)
	}
}

// Disconnected implements [shoal.DisconnectObserver]. It ends the replays of the client.
//
//go:noinline
func (s *Streams) Disconnected(e shoal.DisconnectedEvent) {
	cs := &partsOf(s).clients
	cs.mu.Lock()
	c := cs.byClient[e.Client.ClientID]
	delete(cs.byClient, e.Client.ClientID)
	cs.mu.Unlock()
	if c == nil {
		return
	}
	for _, rp := range c.running {
		rp.stop()
	}
}
