package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// The exchange of a QoS 2 message with a publisher that has a persistent session, on a node of a
// cluster. Package dedup recognises a message that is published again after this node was lost.

// origin returns the origin of a message that c has received, or nil if the message needs none.
// It needs one if the client may send the message again after this node was lost. The caller
// holds s.mu.
func (c *conn) origin(p *packets.Publish) *core.Origin {
	if !c.reserves(p) {
		return nil
	}
	o := &core.Origin{PacketID: p.PacketID, At: c.b.cluster.moments.Next()}
	if p.Dup {
		o.Again = c.since
	}
	return o
}

// exchange is what the session says about a PUBLISH of QoS 1 or 2.
type exchange struct {
	origin   *core.Origin
	reserves bool
	// over: the message is not routed, because it is a repetition or the connection ends.
	over bool
	end  ended
}

// beginExchange counts a PUBLISH of QoS 1 or 2, and answers it if it is a repetition.
func (c *conn) beginExchange(sc *scratch, p *packets.Publish) (x exchange) {
	s, id := c.s, p.PacketID
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.serves(c) {
		return exchange{over: true, end: ended{code: packets.SessionTakenOver, err: errGone}}
	}
	if p.QoS == 2 {
		if token, duplicate := s.core.Pending(id); duplicate {
			c.repeatPubRec(id, token)
			sc.soil(c)
			return exchange{over: true}
		}
	}
	room := s.core.Begin()
	if !room && c.version >= packets.V5 {
		return exchange{over: true, end: c.protocolEnd(errReceiveMaximum)}
	}
	sc.run.room = s.core.Room()
	return exchange{origin: c.origin(p), reserves: c.reserves(p)}
}

var errReceiveMaximum = &packets.Error{
	Code: packets.ReceiveMaximumExceeded, Packet: packets.TypePublish,
	Field:   "Packet Identifier",
	Problem: "more messages are unacknowledged than the server's Receive Maximum",
	Clause:  "MQTT-3.3.4-7",
}

// reserves reports whether the packet identifier of a message is stored only when all recipients
// have the message. If it were stored before, and this node then lost, the client's next node
// would take a message for delivered that nobody has. If the session has outlived an earlier
// connection, but ends with this one, that only matters for messages of the earlier one. The caller
// holds s.mu.
func (c *conn) reserves(p *packets.Publish) bool {
	return p.QoS == 2 && c.b.cluster != nil && (c.s.isLasting() || (p.Dup && c.s.durable)) &&
		c.b.cfg.Durabilities.ofMessage(p.TopicName, c.durability) != DurabilityMemory
}

// catchUp waits until this node knows everything that was in the replicated log before the
// connection began, if p may be a message that another node has already received: with that, the
// node recognises a repetition. It returns false if this takes too long.
func (c *conn) catchUp(sc *scratch, p *packets.Publish) bool {
	cl := c.b.cluster
	if c.caughtUp || !p.Dup || p.QoS != 2 || cl == nil {
		return true
	}
	sc.flush()
	ctx, cancel := context.WithTimeout(c.context(), servingPatience)
	defer cancel()
	c.caughtUp = cl.c.Barrier(ctx) == nil
	return c.caughtUp
}

// routed is called when all recipients have the message, or have refused it. It stores the packet
// identifier and then sends the answer. Until now the identifier was only reserved, because
// another node must not take the message for delivered if this node is lost.
func (s *session) routed(slot ackSlot, d Durability, code packets.ReasonCode) {
	p := slot.pending
	s.mu.Lock()
	token, _ := s.core.Pending(slot.id)
	switch {
	case token != any(p): // the client has sent PUBREL meanwhile
	case code == packets.ServerUnavailable || code == packets.ServerShuttingDown ||
		code == errCannotKeep.ReasonCode:
		// Some recipients may have the message and others not. If the client got an error, it
		// would send the message again with a new packet identifier, and some recipients would
		// get it twice.
		s.mu.Unlock()
		s.forsake(slot)
		return
	case code.IsError():
		// The replicated log now says that the identifier is free, so its next message is a new
		// one.
		s.core.Release(slot.id)
	default:
		s.core.Receive(slot.id)
	}
	s.stirExchanges()
	s.mu.Unlock()
	s.b.journal.later(func(kept packets.ReasonCode) {
		if kept.IsError() && !code.IsError() {
			s.answerAgain(slot, d)
			return
		}
		s.resolve(slot, code)
	}, d)
}

// forsake closes the connection on which the client waits for an answer, because this node cannot
// say whether all recipients have the message. The client will send the message again.
func (s *session) forsake(slot ackSlot) {
	p := slot.pending
	s.mu.Lock()
	if token, _ := s.core.Pending(slot.id); token == any(p) {
		s.core.Unreserve(slot.id)
	}
	s.stirExchanges()
	s.mu.Unlock()
	p.silent = true
	s.resolve(slot, packets.ServerUnavailable)
}

// answerAgain closes the connection on which the client waits for an answer, because the store
// fails: all recipients have the message, but its identifier is not stored in time. The
// identifier stays in use, so the exchange continues. When the client sends the message again, it
// is answered as soon as the store has the identifier.
func (s *session) answerAgain(slot ackSlot, d Durability) {
	p, again, later := slot.pending, new(pendingAnswer), slot
	later.pending = again
	s.mu.Lock()
	token, _ := s.core.Pending(slot.id)
	mine := token == any(p)
	if mine {
		s.core.SetToken(slot.id, again)
	}
	p.silent = true
	s.mu.Unlock()
	s.resolve(slot, packets.ServerUnavailable)
	if !mine { // the client has sent PUBREL meanwhile
		return
	}
	a := newAcceptance(nil)
	s.b.journal.awaitPatient(a, d)
	// Even if storing failed again, all recipients have the message.
	a.begin(func(packets.ReasonCode) { s.resolve(later, packets.Success) })
}

// stirExchanges wakes the callers of awaitExchanges if the session is settled. The caller holds
// s.mu.
func (s *session) stirExchanges() {
	if s.exchanged != nil && s.isSettled() {
		close(s.exchanged)
		s.exchanged = nil
	}
}

// isSettled reports whether no message from the client is still being delivered, no message of a
// shared group is being handed on, and no retained messages remain to be sent. The caller holds
// s.mu.
//
// The end of a session is recorded when it is settled. All nodes then forget who has had the
// messages from the client. If a recipient's node were lost after that, before it has accepted such
// a message, the heir would give it to the recipient a second time.
func (s *session) isSettled() bool {
	return s.core.Open() == 0 && s.core.Lent() == 0 && (s.replays == nil || s.phase == phaseOver)
}

// awaitExchanges returns when the session is settled. Until then it cannot move to another node:
// the client would send unanswered messages again there, and recipients might get both. Messages
// that are being handed on would stay in the replicated state, and the heir of the next home would
// find them there, although other members have them.
func (s *session) awaitExchanges(ctx context.Context) error {
	s.mu.Lock()
	if s.isSettled() {
		s.mu.Unlock()
		return nil
	}
	if s.exchanged == nil {
		s.exchanged = make(chan struct{})
	}
	exchanged := s.exchanged
	s.mu.Unlock()
	select {
	case <-exchanged:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// noteArrival records that all sessions on this node are getting a message. It returns false if the
// message is a will that is over, which nobody must get. This happens if two nodes publish it,
// because the first one was removed from the cluster.
func (n *clusterState) noteArrival(r *routing) (goesOn bool) {
	if r.origin == nil || r.inherited != 0 || r.groupsOnly {
		return true
	}
	m := r.message()
	r.seen = !n.state.Delivered.Arrive(m.Publisher, m.Origin)
	return !n.state.ForgetIfOver(m.Publisher, m.Origin)
}

// tookForGroup records that a shared group has got a message that may be published again.
func (n *clusterState) tookForGroup(m *core.Message, group string) {
	to := dedup.GroupOf(group)
	n.state.Delivered.Take(m.Publisher, m.Origin, to, true)
	n.state.ForgetIfOver(m.Publisher, m.Origin)
}

// takesFirst records that the session is getting a message that may be published again. It
// returns false if the session has already had it. The caller holds s.mu.
func (s *session) takesFirst(sc *scratch, e *core.Entry, filter string) bool {
	lasts := s.keeps(e) || s.phase.arrives() || s.phase.collects()
	to := dedup.Recipient{Kind: dedup.Session, Name: s.clientID, Filter: filter}
	delivered := &s.b.cluster.state.Delivered
	switch {
	case e.Share != "": // recorded for the group; see tookForGroup
	case !lasts: // but it may have had the message on an earlier connection
		return !sc.r.seen && !delivered.Has(e.Msg.Publisher, e.Msg.Origin, to)
	case !s.recordDelivery(e.Msg, to, sc.r.inherited != 0):
		return false
	case s.b.cluster.state.ForgetIfOver(e.Msg.Publisher, e.Msg.Origin):
		return false // the will ended after noteArrival
	}
	if e.Fresh = lasts; sc.r.origin.Again != 0 && s.lostNodeMayHaveSent(e) {
		e.Doubtful = e.QoS == 1
	}
	return true
}

// askGroups is clusterNode.askGroups with a timeout.
func (c *conn) askGroups(sc *scratch) error {
	sc.flush()
	ctx, cancel := context.WithTimeout(c.context(), servingPatience)
	defer cancel()
	return c.b.cluster.node.askGroups(ctx, sc)
}

// askGroups asks all nodes which shared groups have already had a message that its publisher
// sends again, and adds them to r.had. Until the exchange is over, only the node that gave the
// message to a member knows that for certain.
func (n *clusterNode) askGroups(ctx context.Context, sc *scratch) error {
	r := &sc.r
	var groups []string
	for _, rt := range n.remote.index.Load().AppendMatches(nil, r.p.TopicName) {
		if rt.Group != "" && !slices.Contains(groups, rt.Group) {
			groups = append(groups, rt.Group)
		}
	}
	groups = n.b.appendGroupsOf(groups, r.p.TopicName)
	if len(groups) == 0 {
		return nil
	}
	m := r.message()
	for _, name := range groups {
		has, err := n.anyoneHas(ctx, m, name)
		if err != nil {
			return err
		}
		if has {
			r.skipGroup(name)
		}
	}
	return nil
}

// anyoneHas reports whether any node has given a message to a member of a group. If a node is lost
// meanwhile, the nodes that inherit its sessions may have answered before they had them, so all are
// asked again.
func (n *clusterNode) anyoneHas(ctx context.Context, m *core.Message, group string) (bool, error) {
	to := dedup.GroupOf(group)
	for !n.state.Delivered.Has(m.Publisher, m.Origin, to) {
		step := n.state.Step()
		for _, node := range n.members() {
			if has, err := n.askHas(ctx, node, step, m, group); has || err != nil {
				return has, err
			}
		}
		has, err := n.hasGiven(ctx, step, m.Publisher, m.Origin, group)
		if has || err != nil || n.state.Step() == step {
			return has, err
		}
	}
	return n.hasGiven(ctx, n.state.Step(), m.Publisher, m.Origin, group)
}

// hasTimeout is how long one node may take to answer callHas.
const hasTimeout = time.Second

// askHas asks one node until it answers or is lost.
func (n *clusterNode) askHas(ctx context.Context, node string, step uint64, m *core.Message,
	group string,
) (bool, error) {
	req := codec.AppendString(codec.AppendUint(request(callHas), step), m.Publisher)
	req = record.AppendOrigin(codec.AppendString(req, group), m.Origin)
	for {
		has, err := n.askHasOnce(ctx, node, req)
		if err == nil || !n.isMember(node) {
			return has, nil
		}
		if !sleep(ctx, homePause) {
			return false, fmt.Errorf("ask node %s who has a message: %w", node, ctx.Err())
		}
	}
}

func (n *clusterNode) askHasOnce(ctx context.Context, node string, req []byte) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, hasTimeout)
	defer cancel()
	b, err := n.c.Call(ctx, node, req)
	if err != nil {
		return false, err
	}
	r, err := record.Open(b)
	if err != nil {
		return false, err
	}
	return r.Bool(), r.Err()
}

// serveHas answers callHas.
func (n *clusterNode) serveHas(ctx context.Context, r *codec.Reader) ([]byte, error) {
	step, publisher, group, o := r.Uint(), r.String(), r.String(), record.ReadOrigin(r)
	if r.Err() != nil {
		return nil, r.Err()
	}
	has, err := n.hasGiven(ctx, step, publisher, o, group)
	return codec.AppendBool(record.New(), has), err
}

// hasGiven reports whether this node knows, after a step of the replicated log, that a member of a
// group has got a message.
func (n *clusterNode) hasGiven(ctx context.Context, step uint64, publisher string, o *core.Origin,
	group string,
) (bool, error) {
	if err := n.gate.pass(ctx); err != nil {
		// Messages from a node that was lost since must reach their sessions first.
		return false, err
	}
	// With a shared store, this node knows which messages its adopted sessions had when it has read
	// them.
	if err := n.adoptions.awaitStep(ctx, step); err != nil {
		return false, err
	}
	if err := n.adoptions.await(ctx); err != nil {
		return false, err
	}
	if err := n.awaitPassing(ctx, publisher, o, group); err != nil {
		return false, err
	}
	to := dedup.GroupOf(group)
	if n.state.Delivered.HasLocally(publisher, o, to) {
		// The store may have failed when a member got the message.
		return true, n.b.flushStore(ctx)
	}
	return n.state.Delivered.Has(publisher, o, to) || n.state.ForgetIfOver(publisher, o), nil
}
