package streams

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// For the broker, a subscription to $stream/… is an ordinary one with a cursor, to whose topics
// nobody publishes. So it is authorized, stored and moved like any other. While its client is
// connected, a replay reads the stream from the cursor on. The replay never changes to another way
// of delivery when it has caught up, so there is no moment at which it could skip or repeat.

// clients has the replays of the clients that are connected to this node. The hooks of a client's
// old connection may be called after those of its new one, so each replay knows its own.
type clients struct {
	p *parts

	mu       sync.Mutex
	byClient map[string]map[string]*replay // by filter
}

// maxPerClient limits the subscriptions of one client that read a stream.
const maxPerClient = 100

// all returns a copy of the replays of a client.
func (cs *clients) all(clientID string) map[string]*replay {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return maps.Clone(cs.byClient[clientID])
}

// start starts the replay for a subscription, in place of the earlier one.
func (cs *clients) start(info *shoal.ClientInfo, filter string) {
	rp, err := cs.p.newReplay(info, filter)
	if err != nil {
		cs.p.engine.Logger().Warn("a session cannot go on reading a stream",
			"client_id", info.ClientID, "topic", filter, "error", err)
		return
	}
	cs.stop(info.ClientID, cs.all(info.ClientID)[filter])
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.byClient[info.ClientID] == nil {
		cs.byClient[info.ClientID] = make(map[string]*replay)
	}
	cs.byClient[info.ClientID][filter] = rp
	rp.start()
}

// stop removes a replay, which may be nil, and waits for its end.
func (cs *clients) stop(clientID string, rp *replay) {
	if rp == nil {
		return
	}
	cs.mu.Lock()
	if replays := cs.byClient[clientID]; replays[rp.filter] == rp {
		delete(replays, rp.filter)
		if len(replays) == 0 {
			delete(cs.byClient, clientID)
		}
	}
	cs.mu.Unlock()
	rp.cancel()
	<-rp.done
}

// storeCursors has the cursors stored that have moved.
func (cs *clients) storeCursors() {
	var all []*replay
	cs.mu.Lock()
	for _, replays := range cs.byClient {
		all = slices.AppendSeq(all, maps.Values(replays))
	}
	cs.mu.Unlock()
	for _, rp := range all {
		rp.sender.Store()
	}
}

// ReservedTopics implements [shoal.TopicReserver].
func (*Streams) ReservedTopics() []string { return []string{naming.StreamLevel} }

// InterceptConnect implements [shoal.ConnectInterceptor]. It creates the histories of a new tenant.
//
//go:noinline
func (s *Streams) InterceptConnect(ctx context.Context, e *shoal.ConnectEvent) error {
	tenant, _ := shoal.SplitTenant(e.Client.ClientID)
	if err := partsOf(s).store.Create(ctx, tenant); err != nil {
		return errors.Join(shoal.ErrTryAgain, err)
	}
	return nil
}

// InterceptSubscribe implements [shoal.SubscribeInterceptor]. It finds where a client starts.
//
//go:noinline
func (s *Streams) InterceptSubscribe(ctx context.Context, e *shoal.SubscribeEvent) error {
	filter := e.Subscription.TopicFilter
	if err := partsOf(s).CheckSubscription(filter); err != nil || !readsStream(filter, "") {
		return errs.Public(err)
	}
	e.Subscription.QoS = min(e.Subscription.QoS, 1)
	offset := offsetOf(e.UserProperties)
	return errs.Public(partsOf(s).clients.prepare(ctx, &e.Client, filter, offset))
}

// CheckSubscription returns an error for a filter that is meant to read a stream, and cannot.
func (p *parts) CheckSubscription(filter string) error {
	if shared, ok, _ := topics.ParseShare(filter); ok && readsStream(shared.Filter, "") {
		return &errs.Error{
			ReasonCode: packets.SharedSubscriptionsNotSupported,
			Reason:     "a stream cannot be read by a shared subscription",
		}
	}
	f, ok := naming.ParseStreamFilter(filter)
	switch {
	case !ok:
		return nil
	case misplacedStart.MatchString(f.Topics):
		return badFilter("one start, with its $, follows the name of the stream and any %s, as in "+
			"$stream/NAME/$last=100/FILTER", naming.FullLevel)
	case p.counters[f.Stream] == nil:
		return badFilter("there is no stream %.80q", f.Stream)
	case f.Topics == "":
		return badFilter("with %s, the filter must end with the topics to read, such as /#",
			naming.FullLevel)
	}
	if err := checkKept(f.Topics); err != nil {
		return badFilter("%v", err)
	}
	_, err := parseStart(f.Start, "", time.Time{})
	return err
}

func readsStream(filter, _ string) bool {
	_, ok := naming.ParseStreamFilter(filter)
	return ok
}

// prepare finds the position for a subscription that is about to be made. A client that subscribes
// to the same filter again goes on where it is, unless it gives another offset.
func (cs *clients) prepare(ctx context.Context, info *shoal.ClientInfo, filter, offset string,
) error {
	rp, err := cs.p.newReplay(info, filter)
	if err != nil {
		return err
	}
	start, err := rp.startWith(offset)
	if err != nil {
		return err
	}
	existing := rp.session.Subscriptions(readsStream)
	exists := slices.ContainsFunc(existing, func(sub monitor.ClientSubscription) bool {
		return sub.TopicFilter == filter
	})
	var c *core.Cursor
	if exists {
		c, err = rp.storedCursor()
	} else if !cs.hasRoomFor(info.ClientID, rp.holder, len(existing)) {
		return errTooManyReaders
	}
	if c != nil && (offset == "" || offset == beginningOf(c).offset) {
		return nil
	}
	if err == nil {
		c, err = rp.reader.newCursor(ctx, start, offset)
	}
	switch {
	case errors.Is(err, stream.ErrBeyondEnd):
		return badFilter("the stream has not reached the position %d", start.Number)
	case err != nil:
		return &errs.Error{
			ReasonCode: packets.ImplementationSpecificError, Err: err,
			Reason: "the stream cannot be read now; subscribe again later",
		}
	}
	rp.session.PrepareCursor(c)
	return nil
}

// hasRoomFor reports whether a client may have one more subscription than it has. Those of the same
// SUBSCRIBE have not taken their places yet.
func (cs *clients) hasRoomFor(clientID string, h holder, subscriptions int) bool {
	pending := subscriptions
	for _, rp := range cs.all(clientID) {
		if rp.hasPlace.Load() {
			pending--
		}
	}
	return subscriptions < maxPerClient && cs.p.places.mayTake(h, max(pending, 0))
}

// Subscribed implements [shoal.SubscriptionObserver]. It starts the replay.
//
//go:noinline
func (s *Streams) Subscribed(e shoal.SubscribedEvent) {
	if filter := e.Subscription.TopicFilter; readsStream(filter, "") {
		partsOf(s).clients.start(&e.Client, filter)
	}
}

// Connected implements [shoal.ConnectObserver]. It resumes the replays of a session.
//
//go:noinline
func (s *Streams) Connected(e shoal.ConnectedEvent) {
	p := partsOf(s)
	session := p.engine.Sessions().Peek(e.Client.ClientID)
	if session == nil || !e.SessionPresent {
		return
	}
	given := p.clients.all(e.Client.ClientID) // by a ConnectInterceptor
	for _, sub := range session.Subscriptions(readsStream) {
		if rp := given[sub.TopicFilter]; rp == nil || !rp.sender.IsConnected() {
			p.clients.start(&e.Client, sub.TopicFilter)
		}
	}
}

// Unsubscribed implements [shoal.UnsubscriptionObserver]. It ends the replay.
//
//go:noinline
func (s *Streams) Unsubscribed(e shoal.UnsubscribedEvent) {
	if readsStream(e.TopicFilter, "") {
		cs := &partsOf(s).clients
		cs.stop(e.ClientID, cs.all(e.ClientID)[e.TopicFilter])
	}
}

// Disconnected implements [shoal.DisconnectObserver]. It ends the replays of the connection.
//
//go:noinline
func (s *Streams) Disconnected(e shoal.DisconnectedEvent) {
	p := partsOf(s)
	for _, rp := range p.clients.all(e.Client.ClientID) {
		if !rp.sender.IsConnected() {
			p.clients.stop(e.Client.ClientID, rp)
		}
	}
}
