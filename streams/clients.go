package streams

import (
	"cmp"
	"context"
	"errors"
	"maps"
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

// clients has the replays of the clients that are connected to this node. The hooks of a client's
// old connection may be called after those of its new one, so each replay knows its own.
type clients struct {
	p *parts

	mu       sync.Mutex
	byClient map[string]map[slot]*replay
}

// slot names a replay of a client.
type slot struct {
	filter  string
	pending bool // it begins with its SUBACK
}

// maxPerClient keeps one client from taking the readers of all others.
const maxPerClient = 100

func (cs *clients) init(p *parts) {
	cs.p = p
	cs.byClient = make(map[string]map[slot]*replay)
}

// all returns a copy of the replays of a client.
func (cs *clients) all(clientID string) map[slot]*replay {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return maps.Clone(cs.byClient[clientID])
}

// current is all without the replays that have ended, or belong to an earlier connection.
func (cs *clients) current(clientID string) map[slot]*replay {
	replays := cs.all(clientID)
	maps.DeleteFunc(replays, func(_ slot, rp *replay) bool { return !rp.isCurrent() })
	return replays
}

// put adds a replay in place of the earlier one, and starts it unless it is pending.
func (cs *clients) put(clientID string, at slot, rp *replay) {
	cs.remove(clientID, at, cs.all(clientID)[at])
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.byClient[clientID] == nil {
		cs.byClient[clientID] = make(map[slot]*replay)
	}
	cs.byClient[clientID][at] = rp
	if !at.pending {
		rp.start()
	}
}

// remove removes a replay, which may be nil, and waits for its end.
func (cs *clients) remove(clientID string, at slot, rp *replay) {
	if rp == nil {
		return
	}
	cs.mu.Lock()
	if replays := cs.byClient[clientID]; replays[at] == rp {
		delete(replays, at)
		if len(replays) == 0 {
			delete(cs.byClient, clientID)
		}
	}
	cs.mu.Unlock()
	if !at.pending {
		rp.stop()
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
	offset := offsetOf(e.UserProperties)
	return errs.Public(partsOf(s).clients.prepare(ctx, &e.Client, filter, offset))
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
	replays := cs.current(info.ClientID)
	old := cmp.Or(replays[slot{filter, true}], replays[slot{filter, false}])
	isSame := func(other, _ string) bool { return other == filter }
	exists := len(rp.cursor.session.Subscriptions(isSame)) > 0
	if exists && old != nil && offset == "" {
		return nil
	}
	if exists && old != nil && offset == old.offsetInUse(ctx) {
		return nil
	}
	if !exists && !cs.hasRoomFor(replays) {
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
	cs.put(info.ClientID, slot{filter, true}, rp)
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
	if misplacedStart.MatchString(f.Topics) {
		return nil, badFilter("one start, with its $, follows the name of the stream, as in " +
			"$stream/NAME/$last=100/FILTER")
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
			cursorRecord: cursorRecord{
				history: r.request.SessionID, clientID: strings.Clone(info.ClientID),
			},
			key: clientKey(info.ClientID, filter), session: session, sender: sender,
		},
	}, nil
}

// hasRoomFor reports whether a client with these replays may have one more.
func (cs *clients) hasRoomFor(replays map[slot]*replay) bool {
	readers := len(cs.p.slots)
	for at := range replays {
		if at.pending {
			readers++
		}
	}
	return readers < cap(cs.p.slots) && len(replays) < maxPerClient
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
	if rp := cs.current(e.ClientID)[slot{filter, true}]; rp != nil {
		cs.remove(e.ClientID, slot{filter, true}, rp)
		cs.put(e.ClientID, slot{filter, false}, rp)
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
	given := cs.current(info.ClientID) // by a ConnectInterceptor
	for _, sub := range session.Subscriptions(readsStream) {
		filter := sub.TopicFilter
		if given[slot{filter, true}] != nil || given[slot{filter, false}] != nil {
			continue
		}
		rp, err := cs.newReplay(info, filter, "")
		if err != nil {
			cs.p.engine.Logger().Warn("a session cannot go on reading a stream",
				"client_id", info.ClientID, "topic", filter, "error", err)
			continue
		}
		cs.put(info.ClientID, slot{filter, false}, rp)
	}
}

// Unsubscribed implements [shoal.UnsubscriptionObserver]. It ends the replay.
//
//go:noinline
func (s *Streams) Unsubscribed(e shoal.UnsubscribedEvent) {
	if !readsStream(e.TopicFilter, "") {
		return
	}
	p := partsOf(s)
	at := slot{e.TopicFilter, false}
	rp := p.clients.all(e.ClientID)[at]
	p.clients.remove(e.ClientID, at, rp)
	if rp != nil && rp.isPersistent {
		p.cursors.remove(rp.cursor)
	}
}

// Disconnected implements [shoal.DisconnectObserver]. It ends the replays of the connection.
//
//go:noinline
func (s *Streams) Disconnected(e shoal.DisconnectedEvent) {
	cs := &partsOf(s).clients
	for at, rp := range cs.all(e.Client.ClientID) {
		if !rp.isCurrent() {
			cs.remove(e.Client.ClientID, at, rp)
		}
	}
}
