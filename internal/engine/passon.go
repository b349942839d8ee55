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
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// When a message for a shared group reaches a node that can no longer deliver it, the node passes
// it on to another one. This happens if the last member has just left, is moving to another node,
// or is offline while members elsewhere are online. The node passes the message on by a request
// (callPass), and not in the stream of forwarded messages: nodes accept forwarded messages in
// order, and two nodes that passed messages on to each other would wait for each other for ever.

// passing is a message that is being passed on.
type passing struct {
	msg   *core.Message
	group string
	wait  *acceptance
	// origin is that of the message, if the publisher may send it again; see tookForGroup.
	origin *core.Origin
	exact  *unacceptedMessage // as in pick.exact
	until  time.Time          // deadline for finding a member
	// step is the one that this node had applied when it got the message; see adoptions.
	step uint64
	// doubtful: a member of the group may already have had the message.
	doubtful bool
	// patient: the sender is handing on a message that the group had before. It waits until the
	// result is certain, even after the deadline.
	patient bool
	mayDrop bool // see routing.mayDrop
	// full: while the message was waiting, all queues of the group were full.
	full bool
	// attempt identifies the requests for this message, which are repeated if an answer is lost.
	// The message itself may come to the same node again, after it has left it.
	attempt uint64
}

const (
	passPause   = 50 * time.Millisecond
	passTimeout = 5 * time.Second // for one request
	// passPatience is how long a node tries to pass a message on. After that it refuses the
	// message.
	passPatience = 5 * time.Second
)

// Answers to callPass.
const (
	passNone   byte = iota // this node has no member of the group
	passTaken              // a member of the group has the message
	passMoving             // this node has a member that is moving to another node
	passFull               // the members on this node have no room for the message
)

// passLater queues the message in r to be passed on, behind others for the same group. The queue
// needs no limit of its own, since publishers wait for the acknowledgement of these messages.
func (n *clusterNode) passLater(r *routing, group string) {
	a := r.acceptance()
	a.add()
	n.handingOn.add()
	exact := n.unaccepted.add(r)
	n.mu.Lock()
	list, busy := n.passing[group]
	n.passing[group] = append(list, passing{
		msg: r.message(), group: group, wait: a, origin: r.origin, exact: exact,
		until: time.Now().Add(passPatience), step: n.appliedStep(), doubtful: r.doubtful,
		patient: r.groupsOnly, mayDrop: r.mayDrop, attempt: rand.Uint64(),
	})
	n.mu.Unlock()
	if !busy {
		n.spawn(func() { n.passOn(group) })
	}
}

// passOn passes on the queued messages for one group, in order. A message stays in the queue until
// the result is certain; see awaitPassing.
func (n *clusterNode) passOn(group string) {
	n.mu.Lock()
	for len(n.passing[group]) > 0 {
		p := n.passing[group][0]
		n.mu.Unlock()
		code := n.passOne(&p)
		if p.exact != nil {
			n.unaccepted.settle([]*unacceptedMessage{p.exact})
		}
		if !code.IsError() && p.origin != nil {
			n.tookForGroup(p.msg, group)
		}
		p.wait.finish(code)
		n.handingOn.done()
		n.mu.Lock()
		list := n.passing[group]
		list[0] = passing{}
		n.passing[group] = list[1:]
	}
	delete(n.passing, group)
	n.mu.Unlock()
}

// awaitPassing waits while this node passes on the message of an exchange to another member of a
// group. Only then is it certain whether the group has the message.
func (n *clusterNode) awaitPassing(ctx context.Context, publisher string, o *core.Origin,
	group string,
) error {
	for n.isPassing(publisher, o, group) {
		if !sleep(ctx, passPause) {
			return fmt.Errorf("wait for a message that is being passed on: %w", ctx.Err())
		}
	}
	return nil
}

func (n *clusterNode) isPassing(publisher string, o *core.Origin, group string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.ContainsFunc(n.passing[group], func(p passing) bool {
		return p.origin != nil && p.msg.Publisher == publisher &&
			dedup.KeyOf(p.origin) == dedup.KeyOf(o) && dedup.Repeats(o, p.origin.At)
	})
}

func (n *clusterNode) passOne(p *passing) packets.ReasonCode {
	m, group := p.msg, p.group
	for {
		if n.life.Err() != nil {
			return packets.ServerShuttingDown
		}
		if !n.state.IsCurrent(n.name(), p.step) {
			// The sender knows of the loss of this node, and has sent the message elsewhere.
			return packets.ServerUnavailable
		}
		if n.state.Delivered.HasAgreed(m.Publisher, p.origin, dedup.GroupOf(group)) ||
			n.unaccepted.isWith(p.exact, group) || n.isAwarded(&core.Entry{Msg: m, Share: group}) {
			return packets.Success // a member has it from a node that was lost
		}
		if done, code := n.passAround(p); done {
			return code
		}
		if time.Now().After(p.until) {
			return packets.ServerUnavailable // no member has it
		}
		n.lull(passPause)
	}
}

// passAround asks the nodes that have members of the group, one after another, to give the message
// to one of them. done means that passOne is finished and returns code. If all queues are full, or
// there is no member, the message is dropped; one that is handed on stays in its session instead.
func (n *clusterNode) passAround(p *passing) (done bool, code packets.ReasonCode) {
	if p.full && !p.waitsForRoom() {
		n.dropPassed(p, DropQueueFull)
		return true, packets.Success
	}
	step := n.appliedStep()
	mayChange, full, here := n.adoptions.inProgress(), false, false
	waiting := n.countPassing(p.group)
	asked := []string{n.name()}
	for {
		entered := n.gate.enter()
		rt := n.state.Pick(p.group, p.msg.QoS, rand.IntN, asked...)
		var given *giving
		if !here && (rt == nil || rt.Members.Online == 0) {
			var why byte
			given, why = n.giveToGroup(p.group, p.msg, p.doubtful, p.attempt)
			mayChange, full, here = mayChange || why == passMoving, full || why == passFull, true
		}
		n.gate.leave(entered)
		switch {
		case given != nil:
			return true, p.await(n.life, given)
		case rt != nil:
			asked = append(asked, rt.Node)
			if result, code := n.passTo(rt.Node, p); result != passFull {
				return result == passTaken, code // without passTaken, something has just changed
			}
			full = true
		case mayChange || n.begunStep() != step || (full && p.waitsForRoom()):
			return false, packets.Success
		case full:
			n.groupIsFull(p, waiting)
			n.dropPassed(p, DropQueueFull)
			return true, packets.Success
		default:
			n.dropPassed(p, DropSessionEnded)
			return true, packets.Success
		}
	}
}

func (n *clusterNode) dropPassed(p *passing, reason DropReason) {
	n.b.Drop(DroppedEvent{TopicName: p.msg.TopicName, QoS: p.msg.QoS, Reason: reason})
}

func (n *clusterNode) countPassing(group string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.passing[group])
}

// groupIsFull records that no member had room for p. Then there was none either for the messages
// that were already waiting behind it, unless they are smaller. If each of them took a request to
// every node, all other messages of their senders would have to wait for that.
func (n *clusterNode) groupIsFull(p *passing, waiting int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	list := n.passing[p.group]
	for i := range min(waiting, len(list)) {
		m := list[i].msg
		list[i].full = m.QoS == p.msg.QoS && m.Cost() >= p.msg.Cost()
	}
}

func (p *passing) waitsForRoom() bool { return p.patient && !p.mayDrop }

// over reports whether the sender no longer waits for the result.
func (p *passing) over() bool { return !p.patient && time.Now().After(p.until) }

// await returns the result for a message that was given to a member on this node.
func (p *passing) await(ctx context.Context, g *giving) packets.ReasonCode {
	if !p.patient {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, p.until)
		defer cancel()
	}
	return g.wait(ctx)
}

// lull pauses, and reports whether the node still runs.
func (n *member) lull(d time.Duration) bool { return sleep(n.life, d) }

// passTo asks a node to give a message to a member of the group. Until the node answers, no other
// node is asked, since a member there may already have the message. After the result
// passTaken, passOne is finished and returns code.
func (n *clusterNode) passTo(node string, p *passing) (result byte, code packets.ReasonCode) {
	step := n.appliedStep()
	for {
		answered, result := n.askToTake(node, p, step)
		switch {
		case answered:
			return result, packets.Success
		case p.msg.QoS == 0: // at most once, and a member there may have had it
			n.dropPassed(p, DropSessionEnded)
			return passTaken, packets.Success
		case !n.isMember(node) || n.state.IsLostSince(node, step): // it may have joined again
			p.doubtful = true
			return passNone, packets.Success
		case p.over() || n.life.Err() != nil || !n.state.IsCurrent(n.name(), p.step):
			return passTaken, packets.ServerUnavailable
		}
		n.lull(passPause)
	}
}

// askToTake sends one request to give a message to a member of a group. step is that of the first
// request.
func (n *clusterNode) askToTake(node string, p *passing, step uint64) (answered bool, result byte) {
	m := p.msg
	ctx, cancel := context.WithTimeout(n.life, passTimeout)
	defer cancel()
	b, err := n.c.Call(ctx, node, passRequest(step, p))
	if err != nil {
		n.log.Debug("a message for a shared group was not passed on", "node", node,
			"topic", m.TopicName, "error", err)
		return false, passNone
	}
	r, err := record.Open(b)
	if err != nil {
		return false, passNone
	}
	result = r.Byte()
	return r.Err() == nil, result
}

// passRequest returns a callPass. taken is the last step of the replicated log that this node has
// applied.
func passRequest(taken uint64, p *passing) []byte {
	req := codec.AppendUint(codec.AppendFixed64(request(callPass), taken), p.step)
	req = codec.AppendBool(codec.AppendString(req, p.group), p.doubtful)
	return record.AppendMessage(codec.AppendFixed64(req, p.attempt), p.msg)
}
