package node

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/node/forward"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// When a message for a shared group reaches a node that can no longer deliver it, the node relays
// it to another one. This happens if the last member has just left, is moving to another node, or
// is offline while members elsewhere are online.
//
// The node relays the message by a request (CallRelay), and not in the stream of forwarded
// messages: nodes accept forwarded messages in order, and two nodes that relayed messages to each
// other would wait for each other forever.

// relay is a message that is being relayed.
type relay struct {
	msg   *core.Message
	group string
	wait  *ack.Pending
	// origin is that of the message, if the publisher may send it again; see RecordGroupDelivery.
	origin  *core.Origin
	unacked *forward.UnackedMessage // as in GroupPick.unacked
	until   time.Time               // deadline for finding a member
	// index is the membership index that this node had applied when it got the message.
	index uint64
	// possiblyDelivered: a member of the group may already have received the message.
	possiblyDelivered bool
	// redelivery: the sender is redelivering a message that the group had before. It waits until
	// the result is certain, even after the deadline.
	redelivery bool
	// fromEnded: the sender is a session that has ended; see engine/group_full.go.
	fromEnded bool
	// full: while the message was waiting, all queues of the group were full.
	full bool
	// lastResort: all connected members were asked, and cannot get the message because of its size,
	// their permissions or their full queues. A disconnected member takes it, and does not
	// redeliver it at once. So does a member with headroom; see engine/group_full.go.
	lastResort bool
	// isLost: no node has had space even so. The nodes are asked once more, and mark the sessions
	// of their full members; see engine/session_loss.go.
	isLost bool
	// attempt identifies the requests for this message, which are repeated if an answer does not
	// arrive. The message itself may come to the same node again, after it has left it.
	attempt uint64
}

// relayQueue names a queue of messages that are relayed one after another. Redeliveries have their
// own: there may be a whole backlog of them, without a deadline, and no publisher waits for them.
type relayQueue struct {
	group      string
	redelivery bool
}

func (rl *relay) queue() relayQueue { return relayQueue{rl.group, rl.redelivery} }

const (
	relayCallTimeout = 5 * time.Second // for one request
	// relayTimeout is how long a node tries to relay a message. After that it refuses the
	// message.
	relayTimeout = 5 * time.Second
)

// Answers to CallRelay.
const (
	relayNoMember byte = iota // this node has no member of the group
	relayTaken                // a member of the group has the message
	relayMoving               // this node has a member that is moving to another node
	relayFull                 // the members on this node have no room for the message
	relayDenied               // no member here takes it, and one may not read it
	relayTooLarge             // no member here takes it, and it is too large for one
)

// relayLater queues the message in r to be relayed, behind others for the same group. The queue
// needs no limit of its own, since publishers wait for the acknowledgement of these messages.
func (n *clusterNode) relayLater(r *engine.Routed, group string) {
	a := r.Pending()
	a.Add()
	n.Redeliveries().Add()
	unacked := n.Forwarder.Unacked().Add(r)
	n.mu.Lock()
	q := relayQueue{group, r.GroupsOnly()}
	list, busy := n.relays[q]
	n.relays[q] = append(list, relay{
		msg: r.Message(), group: group, wait: a, origin: r.Origin(), unacked: unacked,
		until: time.Now().Add(relayTimeout), index: n.AppliedIndex(),
		possiblyDelivered: r.PossiblyDelivered(),
		redelivery:        r.GroupsOnly(), fromEnded: r.FromEnded(), attempt: rand.Uint64(),
	})
	n.mu.Unlock()
	if !busy {
		n.Spawn(func() { n.runRelays(q) })
	}
}

// runRelays relays the messages of one queue, in order. A message stays in the queue until the
// result is certain; see awaitRelay. After a refusal, those whose deadline has passed are refused
// without a request, each of which might take relayCallTimeout.
func (n *clusterNode) runRelays(q relayQueue) {
	code := packets.Success
	n.mu.Lock()
	for len(n.relays[q]) > 0 {
		rl := n.relays[q][0]
		n.mu.Unlock()
		if code != packets.ServerUnavailable || !rl.timedOut() {
			code = n.relayOne(&rl)
		}
		if rl.unacked != nil {
			n.Forwarder.Unacked().Release([]*forward.UnackedMessage{rl.unacked})
		}
		if !code.IsError() && rl.origin != nil {
			n.RecordGroupDelivery(rl.msg, q.group)
		}
		rl.wait.Finish(code)
		n.Redeliveries().Done()
		n.mu.Lock()
		list := n.relays[q]
		list[0] = relay{}
		n.relays[q] = list[1:]
	}
	delete(n.relays, q)
	n.mu.Unlock()
}

// awaitRelay waits while this node relays the message of an exchange to another member of a
// group. Only then is it certain whether the group has the message.
func (n *clusterNode) awaitRelay(ctx context.Context, publisher string, o *core.Origin,
	group string,
) error {
	for n.isRelaying(publisher, o, group) {
		if !syncx.Sleep(ctx, engine.RelayInterval) {
			return fmt.Errorf("wait for a message that is being passed on: %w", ctx.Err())
		}
	}
	return nil
}

func (n *clusterNode) isRelaying(publisher string, o *core.Origin, group string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	same := func(rl relay) bool {
		return rl.origin != nil && rl.msg.Publisher == publisher &&
			dedup.KeyOf(rl.origin) == dedup.KeyOf(o) && dedup.Repeats(o, rl.origin.At)
	}
	return slices.ContainsFunc(n.relays[relayQueue{group, false}], same) ||
		slices.ContainsFunc(n.relays[relayQueue{group, true}], same)
}

func (n *clusterNode) relayOne(rl *relay) packets.ReasonCode {
	m, group := rl.msg, rl.group
	for {
		if n.Context().Err() != nil {
			return packets.ServerShuttingDown
		}
		if !n.State().IsCurrent(n.Name(), rl.index) {
			// The sender knows of the eviction of this node, and has sent the message elsewhere.
			return packets.ServerUnavailable
		}
		if n.State().Delivered.HasAgreed(m.Publisher, rl.origin, dedup.GroupOf(group)) ||
			n.Forwarder.Unacked().GroupHas(rl.unacked, group) ||
			n.IsLocked(&core.Entry{Msg: m, Share: group}) {
			return packets.Success // a member has it from a node that failed
		}
		if done, code := n.tryAllNodes(rl); done {
			return code
		}
		if time.Now().After(rl.until) {
			return packets.ServerUnavailable // no member has it
		}
		n.Sleep(engine.RelayInterval)
	}
}

// tryAllNodes asks the nodes that have members of the group, one after another, to give the message
// to one of them. done means that relayOne is finished and returns code. If all queues are full, or
// there is no member, the message is dropped; one that is redelivered stays in its session instead.
func (n *clusterNode) tryAllNodes(rl *relay) (done bool, code packets.ReasonCode) {
	if rl.full {
		n.dropRelay(rl, metrics.DropQueueFull)
		return true, packets.Success
	}
	index := n.AppliedIndex()
	mayChange := n.failovers.inProgress()
	full := false
	here := false
	waiting := n.countRelays(rl.queue())
	unwanted := metrics.DropSessionEnded
	asked := []string{n.Name()}
	for {
		entered := n.Routing().Enter()
		rt := n.PickNode(rl.group, rl.msg.QoS, asked...)
		onlineAsked := rt == nil || rt.Members.Online == 0
		var given *relayDelivery
		why := relayNoMember
		// After an unsuitable member, a disconnected one here must wait for the last resort.
		declined := !rl.lastResort && n.needsLastResort(rl, unwanted)
		isNext := onlineAsked || n.ActiveNode(rl.group) == n.Name()
		if !here && isNext && !declined {
			given, why = n.deliverRelayed(rl)
			here = true
			mayChange = mayChange || why == relayMoving
			full = full || why == relayFull
			unwanted = cmp.Or(unsuitableReason(why), unwanted)
		}
		n.Routing().Leave(entered)
		switch {
		case why == relayTaken:
			return true, rl.await(n.Context(), given)
		case why == relayFull && rl.isLost && rl.await(n.Context(), given).IsError():
			return true, packets.ServerUnavailable
		case onlineAsked && !rl.lastResort && n.needsLastResort(rl, unwanted):
			rl.lastResort = true
			return n.tryAllNodes(rl) // also the nodes that have declined, for their absent members
		case rt != nil:
			asked = append(asked, rt.Node)
			switch result, code := n.relayTo(rt.Node, rl); result {
			case relayFull:
				full = true
			case relayDenied, relayTooLarge:
				unwanted = unsuitableReason(result)
			default:
				return result == relayTaken, code // without relayTaken, something has just changed
			}
		case full && rl.fromEnded:
			// A relay cannot use the headroom of a member. The sender's next attempt can, and its
			// client gets no new session until then.
			return true, packets.QuotaExceeded
		case mayChange || n.BegunIndex() != index || (full && rl.redelivery):
			return false, packets.Success
		case full && !rl.lastResort && rl.msg.QoS > 0:
			rl.lastResort = true
			return n.tryAllNodes(rl) // a member that refuses publishers has headroom
		case full && !rl.isLost && rl.msg.QoS > 0:
			rl.isLost = true
			return n.tryAllNodes(rl)
		case full:
			n.groupIsFull(rl, waiting)
			n.dropRelay(rl, metrics.DropQueueFull)
			return true, packets.Success
		default:
			n.dropRelay(rl, unwanted)
			return true, packets.Success
		}
	}
}

// unsuitableReason returns the reason for a drop if an answer says that the members of a node
// cannot get the message whenever they are asked, and otherwise "".
func unsuitableReason(answer byte) metrics.DropReason {
	switch answer {
	case relayDenied:
		return metrics.DropNotAuthorized
	case relayTooLarge:
		return metrics.DropTooLarge
	}
	return ""
}

// needsLastResort reports whether a member was unsuitable, and a disconnected one may take the
// message. unwanted is the reason with which it would be dropped.
func (n *clusterNode) needsLastResort(rl *relay, unwanted metrics.DropReason) bool {
	return unwanted != metrics.DropSessionEnded && rl.msg.QoS > 0
}

func (n *clusterNode) dropRelay(rl *relay, reason metrics.DropReason) {
	n.b.Drops().Drop(metrics.DroppedEvent{
		TopicName: rl.msg.TopicName, QoS: rl.msg.QoS, Reason: reason,
	})
}

func (n *clusterNode) countRelays(q relayQueue) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.relays[q])
}

// groupIsFull records that no member had space for p. Then there was none either for the messages
// that were already waiting behind it, unless they are smaller. If each of them took a request to
// every node, all other messages of their senders would have to wait for that.
func (n *clusterNode) groupIsFull(rl *relay, waiting int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	list := n.relays[rl.queue()]
	for i := range min(waiting, len(list)) {
		m := list[i].msg
		list[i].full = m.QoS == rl.msg.QoS && m.Cost() >= rl.msg.Cost()
	}
}

// timedOut reports whether the sender no longer waits for the result.
func (rl *relay) timedOut() bool { return !rl.redelivery && time.Now().After(rl.until) }

// await returns the result for a message that was given to a member on this node.
func (rl *relay) await(ctx context.Context, g *relayDelivery) packets.ReasonCode {
	if !rl.redelivery {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, rl.until)
		defer cancel()
	}
	return g.wait(ctx)
}

// relayTo asks a node to give a message to a member of the group. Until the node answers, no other
// node is asked, since a member there may already have the message. After the result
// relayTaken, relayOne is finished and returns code.
func (n *clusterNode) relayTo(node string, rl *relay) (result byte, code packets.ReasonCode) {
	index := n.AppliedIndex()
	for {
		answered, result := n.callRelay(node, rl, index)
		switch {
		case answered:
			return result, packets.Success
		case rl.msg.QoS == 0: // at most once, and a member there may have received it
			n.dropRelay(rl, metrics.DropSessionEnded)
			return relayTaken, packets.Success
		case !n.IsMember(node) || n.State().HasFailedSince(node, index): // it may have joined again
			rl.possiblyDelivered = true
			return relayNoMember, packets.Success
		case rl.timedOut() || n.Context().Err() != nil || !n.State().IsCurrent(n.Name(), rl.index):
			return relayTaken, packets.ServerUnavailable
		}
		n.Sleep(engine.RelayInterval)
	}
}

// callRelay sends one request to give a message to a member of a group. index is the membership
// index of the first request.
func (n *clusterNode) callRelay(node string, rl *relay, index uint64) (answered bool, result byte) {
	m := rl.msg
	ctx, cancel := context.WithTimeout(n.Context(), relayCallTimeout)
	defer cancel()
	b, err := n.Replicator().Call(ctx, node, relayRequest(index, rl))
	if err != nil {
		n.Log().Debug("a message for a shared group was not passed on", "node", node,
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

// relayRequest returns a CallRelay. applied is the membership index that this node has applied.
func relayRequest(applied uint64, rl *relay) []byte {
	req := codec.AppendUint(codec.AppendFixed64(membership.NewRequest(membership.CallRelay),
		applied), rl.index)
	req = codec.AppendBool(codec.AppendString(req, rl.group), rl.possiblyDelivered)
	req = record.AppendMessage(codec.AppendFixed64(req, rl.attempt), rl.msg)
	if rl.lastResort {
		req = codec.AppendBool(req, true)
	}
	if rl.isLost { // only after lastResort
		req = codec.AppendBool(req, true)
	}
	return req
}

// serveRelay answers CallRelay: it gives a relayed message to a member on this node.
func (n *clusterNode) serveRelay(ctx context.Context, node string,
	r *codec.Reader,
) ([]byte, error) {
	index := r.Fixed64()
	from := r.Uint()
	group := r.String()
	possiblyDelivered := r.Bool()
	attempt := r.Fixed64()
	m := record.ReadMessage(r)
	lastResort := r.More() && r.Bool()
	isLost := r.More() && r.Bool()
	if r.Err() != nil {
		return nil, r.Err()
	}
	m.Payload = append([]byte(nil), m.Payload...) // m refers to the request, which is reused
	if err := n.failovers.awaitReadableIndex(ctx, index); err != nil {
		return nil, err
	}
	if err := n.AwaitLease(ctx, index); err != nil {
		return nil, err
	}
	if !n.State().IsCurrent(node, from) || !n.State().IsCurrent(n.Name(), index) {
		return nil, membership.ErrSentBeforeEviction
	}
	unreadable := n.failovers.unreadable.Load()
	if n.refuseUnreadable(unreadable, m.TopicName, m.QoS, []string{group}, true).IsError() {
		return nil, engine.ErrStoreUnavailable
	}
	if n.attempts.Has(attempt) { // this node has answered before, but the answer did not arrive
		return membership.NewAnswer(relayTaken), nil
	}
	g := n.relayedBy(attempt)
	if g == nil {
		var why byte
		g, why = n.deliverRelayed(&relay{
			msg: m, group: group, possiblyDelivered: possiblyDelivered, lastResort: lastResort,
			isLost: isLost, attempt: attempt,
		})
		if why != relayTaken {
			if n.WasEvictedSince(index) { // the members may have been here just before
				return nil, membership.ErrSentBeforeEviction
			}
			if isLost && why == relayFull && g.wait(ctx).IsError() {
				return nil, engine.ErrStoreUnavailable
			}
			return membership.NewAnswer(why), nil
		}
	}
	if code := g.wait(ctx); code.IsError() {
		return nil, fmt.Errorf("shoal: pass message on: %w", &errs.Error{ReasonCode: code})
	}
	return membership.NewAnswer(relayTaken), nil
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

// relayedBy returns the relayDelivery for a relay.attempt, or nil.
func (n *clusterNode) relayedBy(attempt uint64) *relayDelivery {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.relayed[attempt]
}

// deliverRelayed gives a message to a member of a group on this node, and returns the answer to
// CallRelay. With relayTaken, given ends when the store has the message. With relayFull, it ends
// when the store has the marks of a loss.
func (n *clusterNode) deliverRelayed(rl *relay) (given *relayDelivery, why byte) {
	m, attempt := rl.msg, rl.attempt
	g := n.b.Groups().Get(rl.group)
	if g == nil {
		return nil, relayNoMember
	}
	batch := n.b.NewBatch()
	defer batch.Release()
	leaseEpoch := n.LeaseEpoch()
	batch.BeginWaiting(m, core.SequenceID{}, rl.possiblyDelivered)
	r := batch.Routed()
	r.SetLastResort(rl.lastResort)
	r.LimitToGroups()
	given = &relayDelivery{done: make(chan struct{})}
	n.mu.Lock()
	n.relayed[attempt] = given
	n.mu.Unlock()
	taken := n.b.DeliverShared(batch, g)
	if !taken && rl.isLost {
		batch.MarkFullMembers()
	}
	n.b.AwaitStored(r)
	if n.LeaseEpoch() != leaseEpoch {
		// The member's session may no longer belong to this node.
		r.Refuse(packets.ServerUnavailable)
	}
	a := r.Pending()
	if !taken {
		marked := &relayDelivery{done: make(chan struct{})}
		a.Then(func(code packets.ReasonCode) {
			marked.code = code
			close(marked.done)
		})
		n.finishRelayed(attempt, given, packets.ServerUnavailable)
		return marked, answerWithoutTaker(batch, g, m)
	}
	a.Then(func(code packets.ReasonCode) { n.finishRelayed(attempt, given, code) })
	return given, relayTaken
}

// answerWithoutTaker returns the answer to CallRelay if no member has taken the message.
func answerWithoutTaker(batch *engine.Batch, g *engine.Group, m *core.Message) byte {
	switch {
	case batch.MemberMoving():
		return relayMoving
	case batch.DropReason() == metrics.DropTooLarge:
		return relayTooLarge
	case batch.DropReason() != "":
		return relayFull
	case g.Denies(m.TopicName):
		return relayDenied
	}
	return relayNoMember
}

func (n *clusterNode) finishRelayed(attempt uint64, g *relayDelivery, code packets.ReasonCode) {
	n.mu.Lock()
	if !code.IsError() {
		n.attempts.Add(attempt)
	}
	delete(n.relayed, attempt)
	n.mu.Unlock()
	g.code = code
	close(g.done)
}
