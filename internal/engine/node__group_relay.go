package engine

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/series"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// When a message for a shared group reaches a node that can no longer deliver it, the node passes
// it on to another one. This happens if the last member has just left, is moving to another node,
// or is offline while members elsewhere are online. The node passes the message on by a request
// (callRelay), and not in the stream of forwarded messages: nodes accept forwarded messages in
// order, and two nodes that passed messages on to each other would wait for each other for ever.

// relay is a message that is being passed on.
type relay struct {
	msg   *core.Message
	group string
	wait  *pending
	// origin is that of the message, if the publisher may send it again; see recordGroupDelivery.
	origin  *core.Origin
	unacked *unackedMessage // as in groupPick.unacked
	until   time.Time       // deadline for finding a member
	// index is the one that this node had applied when it got the message; see adoptions.
	index uint64
	// possiblyDelivered: a member of the group may already have had the message.
	possiblyDelivered bool
	// redelivery: the sender is handing on a message that the group had before. It waits until the
	// result is certain, even after the deadline.
	redelivery bool
	mayDrop    bool // see routed.mayDrop
	// full: while the message was waiting, all queues of the group were full.
	full bool
	// attempt identifies the requests for this message, which are repeated if an answer is lost.
	// The message itself may come to the same node again, after it has left it.
	attempt uint64
}

const (
	relayCallTimeout = 5 * time.Second // for one request
	// relayTimeout is how long a node tries to pass a message on. After that it refuses the
	// message.
	relayTimeout = 5 * time.Second
)

// Answers to callRelay.
const (
	relayNoMember byte = iota // this node has no member of the group
	relayTaken                // a member of the group has the message
	relayMoving               // this node has a member that is moving to another node
	relayFull                 // the members on this node have no room for the message
)

// relayLater queues the message in r to be passed on, behind others for the same group. The queue
// needs no limit of its own, since publishers wait for the acknowledgement of these messages.
func (n *clusterNode) relayLater(r *routed, group string) {
	a := r.pending()
	a.add()
	n.redeliveries.add()
	exact := n.forwarder.unacked.add(r)
	n.mu.Lock()
	list, busy := n.relays[group]
	n.relays[group] = append(list, relay{
		msg: r.message(), group: group, wait: a, origin: r.origin, unacked: exact,
		until: time.Now().Add(relayTimeout), index: n.appliedIndex(), possiblyDelivered: r.possiblyDelivered,
		redelivery: r.groupsOnly, mayDrop: r.mayDrop, attempt: rand.Uint64(),
	})
	n.mu.Unlock()
	if !busy {
		n.spawn(func() { n.runRelays(group) })
	}
}

// runRelays passes on the queued messages for one group, in order. A message stays in the queue until
// the result is certain; see awaitRelay.
func (n *clusterNode) runRelays(group string) {
	n.mu.Lock()
	for len(n.relays[group]) > 0 {
		p := n.relays[group][0]
		n.mu.Unlock()
		code := n.relayOne(&p)
		if p.unacked != nil {
			n.forwarder.unacked.release([]*unackedMessage{p.unacked})
		}
		if !code.IsError() && p.origin != nil {
			n.recordGroupDelivery(p.msg, group)
		}
		p.wait.finish(code)
		n.redeliveries.done()
		n.mu.Lock()
		list := n.relays[group]
		list[0] = relay{}
		n.relays[group] = list[1:]
	}
	delete(n.relays, group)
	n.mu.Unlock()
}

// awaitRelay waits while this node passes on the message of an exchange to another member of a
// group. Only then is it certain whether the group has the message.
func (n *clusterNode) awaitRelay(ctx context.Context, publisher string, o *core.Origin,
	group string,
) error {
	for n.isRelaying(publisher, o, group) {
		if !sleep(ctx, relayInterval) {
			return fmt.Errorf("wait for a message that is being passed on: %w", ctx.Err())
		}
	}
	return nil
}

func (n *clusterNode) isRelaying(publisher string, o *core.Origin, group string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.ContainsFunc(n.relays[group], func(p relay) bool {
		return p.origin != nil && p.msg.Publisher == publisher &&
			dedup.KeyOf(p.origin) == dedup.KeyOf(o) && dedup.Repeats(o, p.origin.At)
	})
}

func (n *clusterNode) relayOne(p *relay) packets.ReasonCode {
	m, group := p.msg, p.group
	for {
		if n.context.Err() != nil {
			return packets.ServerShuttingDown
		}
		if !n.state.IsCurrent(n.name(), p.index) {
			// The sender knows of the loss of this node, and has sent the message elsewhere.
			return packets.ServerUnavailable
		}
		if n.state.Delivered.HasAgreed(m.Publisher, p.origin, dedup.GroupOf(group)) ||
			n.forwarder.unacked.groupHas(p.unacked, group) || n.isLocked(&core.Entry{Msg: m, Share: group}) {
			return packets.Success // a member has it from a node that was lost
		}
		if done, code := n.tryAllNodes(p); done {
			return code
		}
		if time.Now().After(p.until) {
			return packets.ServerUnavailable // no member has it
		}
		n.sleep(relayInterval)
	}
}

// tryAllNodes asks the nodes that have members of the group, one after another, to give the message
// to one of them. done means that relayOne is finished and returns code. If all queues are full, or
// there is no member, the message is dropped; one that is handed on stays in its session instead.
func (n *clusterNode) tryAllNodes(p *relay) (done bool, code packets.ReasonCode) {
	if p.full && !p.waitsForRoom() {
		n.dropRelay(p, DropQueueFull)
		return true, packets.Success
	}
	step := n.appliedIndex()
	mayChange, full, here := n.failovers.inProgress(), false, false
	waiting := n.countRelays(p.group)
	asked := []string{n.name()}
	for {
		entered := n.routing.enter()
		rt := n.state.Pick(p.group, p.msg.QoS, rand.IntN, asked...)
		var given *relayDelivery
		if !here && (rt == nil || rt.Members.Online == 0) {
			var why byte
			given, why = n.deliverRelayed(p.group, p.msg, p.possiblyDelivered, p.attempt)
			mayChange, full, here = mayChange || why == relayMoving, full || why == relayFull, true
		}
		n.routing.leave(entered)
		switch {
		case given != nil:
			return true, p.await(n.context, given)
		case rt != nil:
			asked = append(asked, rt.Node)
			if result, code := n.relayTo(rt.Node, p); result != relayFull {
				return result == relayTaken, code // without relayTaken, something has just changed
			}
			full = true
		case mayChange || n.begunIndex() != step || (full && p.waitsForRoom()):
			return false, packets.Success
		case full:
			n.groupIsFull(p, waiting)
			n.dropRelay(p, DropQueueFull)
			return true, packets.Success
		default:
			n.dropRelay(p, DropSessionEnded)
			return true, packets.Success
		}
	}
}

func (n *clusterNode) dropRelay(p *relay, reason DropReason) {
	n.b.Drop(DroppedEvent{TopicName: p.msg.TopicName, QoS: p.msg.QoS, Reason: reason})
}

func (n *clusterNode) countRelays(group string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.relays[group])
}

// groupIsFull records that no member had room for p. Then there was none either for the messages
// that were already waiting behind it, unless they are smaller. If each of them took a request to
// every node, all other messages of their senders would have to wait for that.
func (n *clusterNode) groupIsFull(p *relay, waiting int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	list := n.relays[p.group]
	for i := range min(waiting, len(list)) {
		m := list[i].msg
		list[i].full = m.QoS == p.msg.QoS && m.Cost() >= p.msg.Cost()
	}
}

func (p *relay) waitsForRoom() bool { return p.redelivery && !p.mayDrop }

// timedOut reports whether the sender no longer waits for the result.
func (p *relay) timedOut() bool { return !p.redelivery && time.Now().After(p.until) }

// await returns the result for a message that was given to a member on this node.
func (p *relay) await(ctx context.Context, g *relayDelivery) packets.ReasonCode {
	if !p.redelivery {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, p.until)
		defer cancel()
	}
	return g.wait(ctx)
}

// relayTo asks a node to give a message to a member of the group. Until the node answers, no other
// node is asked, since a member there may already have the message. After the result
// relayTaken, relayOne is finished and returns code.
func (n *clusterNode) relayTo(node string, p *relay) (result byte, code packets.ReasonCode) {
	step := n.appliedIndex()
	for {
		answered, result := n.callRelay(node, p, step)
		switch {
		case answered:
			return result, packets.Success
		case p.msg.QoS == 0: // at most once, and a member there may have had it
			n.dropRelay(p, DropSessionEnded)
			return relayTaken, packets.Success
		case !n.isMember(node) || n.state.IsLostSince(node, step): // it may have joined again
			p.possiblyDelivered = true
			return relayNoMember, packets.Success
		case p.timedOut() || n.context.Err() != nil || !n.state.IsCurrent(n.name(), p.index):
			return relayTaken, packets.ServerUnavailable
		}
		n.sleep(relayInterval)
	}
}

// callRelay sends one request to give a message to a member of a group. step is that of the first
// request.
func (n *clusterNode) callRelay(node string, p *relay, step uint64) (answered bool, result byte) {
	m := p.msg
	ctx, cancel := context.WithTimeout(n.context, relayCallTimeout)
	defer cancel()
	b, err := n.replicator.Call(ctx, node, relayRequest(step, p))
	if err != nil {
		n.log.Debug("a message for a shared group was not passed on", "node", node,
			"topic", m.TopicName, "error", err)
		return false, relayNoMember
	}
	r, err := record.Open(b)
	if err != nil {
		return false, relayNoMember
	}
	result = r.Byte()
	return r.Err() == nil, result
}

// relayRequest returns a callRelay. taken is the last step of the replicated log that this node has
// applied.
func relayRequest(taken uint64, p *relay) []byte {
	req := codec.AppendUint(codec.AppendFixed64(newRequest(callRelay), taken), p.index)
	req = codec.AppendBool(codec.AppendString(req, p.group), p.possiblyDelivered)
	return record.AppendMessage(codec.AppendFixed64(req, p.attempt), p.msg)
}

// Messages for shared groups that are passed on to members on this node; see passon.go.

// serveRelay answers callRelay.
func (n *clusterNode) serveRelay(ctx context.Context, node string,
	r *codec.Reader,
) ([]byte, error) {
	step, from, group, doubtful := r.Fixed64(), r.Uint(), r.String(), r.Bool()
	attempt := r.Fixed64()
	m := record.ReadMessage(r)
	if r.Err() != nil {
		return nil, r.Err()
	}
	m.Payload = append([]byte(nil), m.Payload...) // m refers to the request, which is reused
	if err := n.failovers.awaitReadableIndex(ctx, step); err != nil {
		return nil, err
	}
	if err := n.awaitLease(ctx, step); err != nil {
		return nil, err
	}
	if !n.state.IsCurrent(node, from) || !n.state.IsCurrent(n.name(), step) {
		return nil, errSentBeforeEviction
	}
	unread := n.failovers.unreadable.Load()
	if n.refuseUnreadable(unread, m.TopicName, m.QoS, []string{group}, true).IsError() {
		return nil, errStoreUnavailable
	}
	if n.attempts.has(attempt) { // this node has answered before, but the answer was lost
		return newAnswer(relayTaken), nil
	}
	g := n.relayedBy(attempt)
	if g == nil {
		var why byte
		if g, why = n.deliverRelayed(group, m, doubtful, attempt); g == nil {
			if n.wasEvictedSince(step) { // the members may have been here a moment ago
				return nil, errSentBeforeEviction
			}
			return newAnswer(why), nil
		}
	}
	if code := g.wait(ctx); code.IsError() {
		return nil, fmt.Errorf("shoal: pass message on: %w", &Error{ReasonCode: code})
	}
	return newAnswer(relayTaken), nil
}

// relayDelivery is a message that a member of a group on this node gets, until its store has it.
type relayDelivery struct {
	done chan struct{}
	code packets.ReasonCode
}

// wait returns the result, or ServerUnavailable if ctx ends first.
func (g *relayDelivery) wait(ctx context.Context) packets.ReasonCode {
	select {
	case <-g.done:
	case <-ctx.Done():
		select {
		case <-g.done:
		default:
			return packets.ServerUnavailable
		}
	}
	return g.code
}

// relayedBy returns the giving for a relay.attempt, or nil.
func (n *clusterNode) relayedBy(attempt uint64) *relayDelivery {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.relayed[attempt]
}

// deliverRelayed gives a message to a member of a group on this node. If that is not possible, it
// returns nil and the answer to callRelay.
func (n *clusterNode) deliverRelayed(group string, m *core.Message, doubtful bool,
	attempt uint64,
) (given *relayDelivery, why byte) {
	g := n.b.groups.get(group)
	if g == nil {
		return nil, relayNoMember
	}
	sc := n.b.newBatch()
	defer sc.release()
	tenure := n.leaseEpoch()
	sc.beginWaiting(m, series.ID{}, doubtful)
	r := &sc.routed
	r.limitToGroups()
	given = &relayDelivery{done: make(chan struct{})}
	n.mu.Lock()
	n.relayed[attempt] = given
	n.mu.Unlock()
	taken := n.b.deliverShared(sc, g)
	n.b.awaitStored(r)
	if n.leaseEpoch() != tenure {
		// The member's session may no longer belong to this node.
		r.refuse(packets.ServerUnavailable)
	}
	a := r.pending()
	if !taken {
		a.then(func(packets.ReasonCode) {})
		n.finishRelayed(attempt, given, packets.ServerUnavailable)
		switch {
		case sc.memberMoving:
			return nil, relayMoving
		case sc.dropReason != "":
			return nil, relayFull
		}
		return nil, relayNoMember
	}
	a.then(func(code packets.ReasonCode) { n.finishRelayed(attempt, given, code) })
	return given, relayTaken
}

func (n *clusterNode) finishRelayed(attempt uint64, g *relayDelivery, code packets.ReasonCode) {
	n.mu.Lock()
	if !code.IsError() {
		n.attempts.add(attempt)
	}
	delete(n.relayed, attempt)
	n.mu.Unlock()
	g.code = code
	close(g.done)
}
