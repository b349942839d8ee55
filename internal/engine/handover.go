package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
)

func answer(kind byte) []byte { return append(record.New(), kind) }

// Serve implements StateMachine.
func (sm *stateMachine) Serve(ctx context.Context, node string, req []byte) ([]byte, error) {
	n := (*clusterNode)(sm)
	r, err := record.Open(req)
	if err != nil {
		return nil, err
	}
	switch kind := r.Byte(); kind {
	case callOffer, callFetch:
		id, epoch, cleanStart, step := r.String(), r.Uint(), r.Bool(), r.Uint()
		stores := r.More() && r.Bool()
		if r.Err() != nil {
			return nil, r.Err()
		}
		if !n.hasJoined(n.appliedStep()) {
			return nil, errNotUp
		}
		if err := n.adoptions.awaitReadableStep(ctx, step); err != nil {
			return nil, err
		}
		if err := n.adoptions.awaitReadable(ctx); err != nil {
			return nil, err
		}
		if n.waitsForStore(id) {
			return answer(answerAway), nil
		}
		if kind == callOffer {
			return n.offer(ctx, id, epoch, cleanStart, stores)
		}
		return n.handOver(ctx, id, epoch, stores)
	case callPass:
		return n.takePassed(ctx, node, r)
	case callKept:
		index := r.Uint()
		if r.Err() != nil {
			return nil, r.Err()
		}
		return n.keeper.serveKept(ctx, index)
	case callHas:
		return n.serveHas(ctx, r)
	case callOwn:
		id := r.String()
		return serveOwnState(n.b, id), r.Err()
	case callHeard:
		return n.serveHeard(ctx, node, r)
	case callSync:
		return n.rounds.serveSync(ctx, r)
	case callBroken:
		return n.serveBroken(r)
	case callStore:
		return n.serveStore(ctx)
	case callFlush:
		return n.serveFlush(ctx, node, r)
	default:
		return nil, fmt.Errorf("shoal: unknown request %d", kind)
	}
}

// errNotUp makes the other node repeat its request. This node has just started, and its copy of
// the replicated state may be old.
var errNotUp = errors.New("shoal: this node is not up yet")

// hasJoined reports whether this node is a member, and has applied all of the log entry with which
// it joined. taken is the last step that it has applied.
func (n *member) hasJoined(taken uint64) bool { return n.up.Load() && taken >= n.since.Load() }

// outclaimed reports whether there is a later claim of the ClientID.
func (n *member) outclaimed(id string, epoch uint64) bool {
	o := n.state.Owner(id)
	return o == nil || o.Epoch != epoch
}

// offer ends the client's connection on this node, and returns the subscriptions of its session.
// On a clean start it ends the session. For stores, see handOver.
func (n *clusterNode) offer(ctx context.Context, id string, epoch uint64,
	cleanStart, stores bool,
) ([]byte, error) {
	release, err := n.b.sessions.claim(id, ctx.Done())
	if err != nil {
		return nil, err
	}
	defer release()
	if n.outclaimed(id, epoch) {
		return answer(answerOutclaimed), nil
	}
	s, err := n.stillHere(ctx, id, cleanStart)
	if err != nil {
		return nil, err
	}
	over := true
	if s != nil {
		if over, err = n.b.evict(ctx, s, cleanStart); err != nil {
			return nil, err
		}
	}
	// The client's last retained messages, including those of QoS 0, must be in the replicated
	// log before it is connected to the other node.
	agreed, cancel := context.WithTimeout(ctx, hearOutTime)
	_ = n.rounds.awaitProposed(agreed)
	cancel()
	if s == nil {
		return answer(answerNone), nil
	}
	if over {
		// When the client gets its CONNACK, no node should still route messages to the ended
		// session. This is not worth an error.
		_ = n.routes.settleAll(ctx)
		switch {
		case cleanStart:
		case s.isElsewhere():
			err = errElsewhere
		default:
			err = n.b.flushStore(ctx)
		}
		return answer(answerNone), err
	}
	if !stores && n.storeRefuses() {
		return answer(answerAway), nil
	}
	return n.offerInOrder(ctx, s)
}

// offerInOrder returns the answer to callOffer when the next home can begin to collect messages
// without changing their order [MQTT-4.6.0-5].
func (n *clusterNode) offerInOrder(ctx context.Context, s *session) ([]byte, error) {
	if err := n.learnBroken(ctx, s); err != nil {
		return nil, err
	}
	b, err := s.offer()
	if err != nil {
		return nil, err
	}
	// A SUBSCRIBE may have got no SUBACK. Without its route, the next home would collect messages
	// that this node never gets, and put them behind later ones.
	if err := n.awaitRoutes(ctx, s.unsharedSubscriptions()); err != nil {
		return nil, err
	}
	return b, n.tellBroken(ctx)
}

// unsharedSubscriptions returns the subscriptions whose messages the next home collects.
func (s *session) unsharedSubscriptions() (subs []*subscription) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, sub := range s.subs {
		if !sub.shared {
			subs = append(subs, sub)
		}
	}
	return subs
}

// offer returns the answer to callOffer.
func (s *session) offer() ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.phase.lives() {
		return nil, errElsewhere
	}
	s.offered, s.repetitions = &offering{time.Now(), s.b.cluster.broken.Now()}, nil
	b := codec.AppendUint(answer(answerSession), uint64(s.expiry))
	b = codec.AppendUint(b, uint64(len(s.subs)))
	for _, sub := range s.subs {
		b = appendSubscription(b, sub)
	}
	return b, nil
}

// stillHere is atHome, but first waits until a session that has just ended here is deleted from
// the replicated state. On a clean start it does not look there.
func (n *clusterNode) stillHere(ctx context.Context, id string, cleanStart bool) (*session, error) {
	// An inherited session must not be created beside that of the new connection, which this node
	// would then no longer find.
	if err := n.awaitInherited(ctx, id); err != nil {
		return nil, err
	}
	if s := n.b.sessions.get(id); s == nil || s.isOver() {
		if s != nil {
			if err := s.awaitCleared(ctx); err != nil {
				return nil, err
			}
		}
		if cleanStart {
			return nil, nil
		}
		// The session may have ended a moment ago, and still be in the replicated state.
		if err := n.b.flushStore(ctx); err != nil {
			return nil, n.homes.storeAway(err)
		}
	}
	return n.atHome(ctx, id)
}

// errElsewhere makes the other node repeat its request.
var errElsewhere = errors.New("shoal: the session is changing, or is at another node")

// handOver returns the whole session. The session stays here and collects messages until the
// replicated log names the other node as its home. stores reports whether that node can write to
// the shared store.
func (n *clusterNode) handOver(ctx context.Context, id string, epoch uint64,
	stores bool,
) ([]byte, error) {
	release, err := n.b.sessions.claim(id, ctx.Done())
	if err != nil {
		return nil, err
	}
	defer release()
	if n.outclaimed(id, epoch) {
		return answer(answerOutclaimed), nil
	}
	s, err := n.stillHere(ctx, id, false)
	if err != nil {
		return nil, err
	}
	if s == nil {
		return answer(answerNone), nil
	}
	if err := s.awaitExchanges(ctx); err != nil {
		return nil, err
	}
	if err := s.depart(); err != nil {
		return nil, err
	}
	if err := n.gather(ctx); err != nil {
		return nil, err
	}
	// gather may have ended by a loss that is still being applied. Step is that of the loss then.
	return n.homes.handOver(ctx, s, n.state.Step(), stores)
}

// spreadDeliveries returns when the next home of a session knows which messages the session has had
// that their publishers may repeat.
func (n *clusterNode) spreadDeliveries(ctx context.Context) error {
	if n.state.Delivered.IsEmpty() {
		return nil
	}
	return n.c.Barrier(ctx)
}

// depart begins the departure of the session. From now on it gets no messages of shared groups, and
// hands on none: if another member did not take them, they would come back when the session has
// left.
func (s *session) depart() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn != nil || !s.isSettled() || !s.enter(phaseDeparting) {
		return errElsewhere
	}
	return nil
}

// last returns the number of the last entry.
func (s *session) last() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.core.Last()
}

// handOverUnsplit is handOver, but fails if the answer may have only some of the copies that a
// session gets of one message with WithDeliveryPerSubscription. The next home would drop all
// copies that it has collected.
func (s *session) handOverUnsplit(ctx context.Context, step, kept uint64) ([]byte, error) {
	before := s.last()
	b, err := s.handOver(step, kept)
	if err != nil || !s.b.cfg.PerSubscription {
		return b, err
	}
	after := s.last()
	err = s.b.cluster.gate.pass(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	handed := make(map[msgID]bool)
	s.core.Entries(func(e *core.Entry) {
		if e.Seq > before && handed[e.Msg.ID] {
			err = errElsewhere
		}
		handed[e.Msg.ID] = e.Seq <= after
	})
	return b, err
}

// handOver returns the answer to callFetch. step is the log index of the last node that had come or
// was lost when every node had finished the messages that it had routed here. kept is the number of
// the last entry that all nodes know. The session may have begun to hand on a message since
// awaitExchanges has returned, so handOver checks again that it is settled.
func (s *session) handOver(step, kept uint64) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conn != nil || s.phase.arrives() || !s.isSettled() || !s.enter(phaseDeparting) {
		return nil, errElsewhere
	}
	if len(s.repetitions) >= repetitionsLimit {
		return answer(answerAgain), nil
	}
	b := codec.AppendUint(answer(answerSession), step)
	b = codec.AppendUint(b, kept)
	count := 0
	var entries []byte
	s.core.Entries(func(e *core.Entry) {
		count++
		entries = record.AppendEntry(entries, e)
	})
	b = append(codec.AppendUint(b, uint64(count)), entries...)
	b = codec.AppendUint(b, s.core.Last())
	ids := s.core.Unreleased()
	b = codec.AppendUint(b, uint64(len(ids)))
	for _, id := range ids {
		b = codec.AppendUint(b, uint64(id))
	}
	b = s.b.cluster.state.Delivered.AppendHistory(b, s.clientID)
	b = codec.AppendUint(b, uint64(len(s.repetitions)))
	for _, id := range s.repetitions {
		b = codec.AppendUint(codec.AppendUint(b, id.Origin), id.Number)
	}
	return b, nil
}

// fence ends the connection of a client that has connected to another node. If there is none, the
// session must not expire before that node can fetch it. fence is called on Apply's goroutine.
// cleanStart tells the will whether the session ends.
func (n *clusterState) fence(id string, cleanStart bool) {
	s := n.b.sessions.get(id)
	if s == nil || !n.isUp() {
		return
	}
	s.mu.Lock()
	c := s.conn
	s.outlastClaim()
	s.mu.Unlock()
	if c == nil {
		return
	}
	n.spawn(func() { n.b.evictConn(n.life, s, c, cleanStart) })
}

// handedOver deletes a session that has moved to another node. It is called on Apply's goroutine.
func (n *clusterState) handedOver(id string) {
	s := n.b.sessions.get(id)
	if s == nil || !n.isUp() {
		return
	}
	s.disown(phaseMoved)
	n.state.Delivered.ForgetLocalOf(id)
	n.spawn(s.end)
}
