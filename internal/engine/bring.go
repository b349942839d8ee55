package engine

import (
	"cmp"
	"context"
	"errors"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// The new node's part of the steps 2 to 4 in takeover.go.

// bring fetches the session for a move from its home, or from the heir if that node is lost. It
// sets m.Home and m.Since to what it has found. The session is nil if it has ended, or if this node
// is its home.
func (n *clusterNode) bring(ctx context.Context, m *fsm.Move, cleanStart bool) (*session, error) {
	for m.Home != "" && m.Home != n.name() {
		release, err := n.moveTurns.take(ctx, m.Home)
		if err != nil {
			return nil, err
		}
		m.Since = n.inheritedIn(m.ClientID)
		s, err := n.fetch(ctx, m.ClientID, m.Claimed, cleanStart)
		release()
		o := n.state.Owner(m.ClientID)
		restarted := o != nil && o.Home == m.Home && o.Since != m.Since
		if err == nil && !restarted {
			return s, nil
		}
		n.discard(s)
		switch {
		case err != nil && !errors.Is(err, errNotThere) && !errors.Is(err, errMoveAgain):
			return nil, err
		case o == nil || o.Epoch != m.Epoch:
			return nil, errOutclaimed
		case errors.Is(err, errNotThere) && o.Home == m.Home && !restarted:
			return nil, nil
		}
		m.Home = o.Home
	}
	return nil, nil
}

var (
	errNotThere  = errors.New("shoal: the session has ended, or its home was lost")
	errMoveAgain = errors.New("shoal: the move of the session must begin again")
)

// fetch is one attempt of bring. After an error, the caller discards the session.
func (n *clusterNode) fetch(ctx context.Context, id string, c fsm.Claimed,
	cleanStart bool,
) (*session, error) {
	if err := n.c.Barrier(ctx); err != nil { // so that the home has applied the claim
		return nil, err
	}
	began := n.appliedStep()
	offer, err := n.askHome(ctx, callOffer, id, c, cleanStart)
	if err != nil {
		return nil, err
	}
	// Messages for the same filters may be on their way to this node already, because it has
	// other subscribers, or had this client's session until recently. The old connection may have
	// delivered them before it was fenced. So they must arrive before this session begins to
	// collect.
	if err := n.gather(ctx); err != nil {
		return nil, err
	}
	s, subs, err := n.prepare(id, offer)
	if err == nil {
		err = n.awaitRoutes(ctx, subs)
	}
	var whole *codec.Reader
	if err == nil {
		whole, err = n.askHome(ctx, callFetch, id, c, cleanStart)
	}
	if err == nil {
		err = n.complete(ctx, s, c.Home, whole, began)
	}
	return s, err
}

// askHome sends callOffer or callFetch, and returns what follows answerSession.
func (n *clusterNode) askHome(ctx context.Context, kind byte, id string, c fsm.Claimed,
	cleanStart bool,
) (*codec.Reader, error) {
	req := codec.AppendUint(codec.AppendString(request(kind), id), c.Epoch)
	// If the home has inherited the session, it must have applied that first.
	req = codec.AppendUint(codec.AppendBool(req, cleanStart), n.inheritedIn(id))
	req = codec.AppendBool(req, n.homes.canWrite())
	b, err := n.callHome(ctx, id, c.Home, req)
	if err != nil || b == nil {
		return nil, cmp.Or(err, errNotThere)
	}
	r, err := record.Open(b)
	if err != nil {
		return nil, err
	}
	switch r.Byte() {
	case answerSession:
		return r, nil
	case answerAgain:
		return nil, errMoveAgain
	case answerOutclaimed:
		return nil, errOutclaimed
	case answerAway:
		return nil, errStoreAway
	}
	return nil, errNotThere
}

// complete does step 4, up to the proposal of the move. began is the last step of the replicated
// log that this node had applied before step 2.
func (n *clusterNode) complete(ctx context.Context, s *session, home string,
	whole *codec.Reader, began uint64,
) error {
	step := whole.Uint()
	if err := n.adoptions.awaitStep(ctx, step); err != nil {
		return err
	}
	// Messages that came with the session may also be on their way here.
	if err := n.gather(ctx); err != nil {
		return err
	}
	if step > began && s.mayHaveCollected() {
		return errMoveAgain // the home has everything that was collected here
	}
	if err := n.install(s, whole); err != nil {
		return err
	}
	return n.homes.arrive(ctx, s, home)
}

// prepare creates a session that collects, with the subscriptions that its home has sent.
func (n *clusterState) prepare(id string, offer *codec.Reader) (*session, []*subscription, error) {
	b := n.b
	s := b.newSession(id)
	s.belongTo(b.cluster.state.CreatorOf(id))
	s.expiry = offer.Uint32()
	s.enter(phaseGathering)
	var subs []*subscription
	for range offer.Count() {
		sub, err := b.readSubscription(offer)
		if err != nil {
			return s, nil, err
		}
		if sub == nil {
			continue
		}
		sub.s = s
		subs = append(subs, sub)
	}
	if err := n.putArriving(s); err != nil {
		return s, nil, err
	}
	for _, sub := range subs {
		if _, err := s.subscribe(sub); err != nil {
			return s, nil, err
		}
	}
	return s, subs, offer.Err()
}

// mayHaveCollected reports whether messages have arrived for a session that is being moved here. A
// session that has ended no longer knows that.
func (s *session) mayHaveCollected() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.collected) > 0 || !s.phase.lives()
}

// install puts the messages from the session's home in front of those that were collected here.
func (n *clusterState) install(s *session, whole *codec.Reader) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.phase.lives() { // before ReadHistory; see succession.go
		return errOutclaimed
	}
	s.brought = whole.Uint()
	var entries []core.Entry
	for range whole.Count() {
		entries = append(entries, record.ReadEntry(whole))
	}
	if whole.Err() != nil {
		return whole.Err()
	}
	n.state.Share(s.clientID, entries)
	had := make(map[msgID]struct{})
	for _, e := range entries {
		had[e.Msg.ID] = struct{}{}
		// If the last home is lost before the sender has its answer, another member gets a copy.
		e.Handed = e.Handed || (e.Share != "" && e.QoS == 2)
		s.core.Resume(e)
	}
	s.core.Skip(whole.Uint())
	for range whole.Count() {
		s.core.ResumeReceived(uint16(whole.Uint()))
	}
	known := n.state.Delivered.ReadHistory(whole, s.clientID)
	for range whole.Count() {
		had[msgID{Origin: whole.Uint(), Number: whole.Uint()}] = struct{}{}
	}
	if n.commonLog != nil {
		s.fetchedStored(whole)
	}
	gathered := s.collected
	s.enter(phaseSettling)
	s.history = known
	for i := range gathered {
		c := &gathered[i]
		_, twice := had[c.Msg.ID]
		if !twice && !known.Has(c.Msg.Publisher, c.origin, c.filter, c.free) {
			s.core.Push(c.Entry)
		}
	}
	return whole.Err()
}

// discard deletes a session that could not be moved here. The cluster is not told, since the
// session is still at its home.
func (n *clusterState) discard(s *session) {
	if s != nil {
		s.moveEnds(packets.Success) // the home has everything that arrived here
		s.abandon()
	}
}
