package engine

import (
	"context"
	"fmt"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/series"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Messages for shared groups that are passed on to members on this node; see passon.go.

// takePassed answers callPass.
func (n *clusterNode) takePassed(ctx context.Context, node string,
	r *codec.Reader,
) ([]byte, error) {
	step, from, group, doubtful := r.Fixed64(), r.Uint(), r.String(), r.Bool()
	attempt := r.Fixed64()
	m := record.ReadMessage(r)
	if r.Err() != nil {
		return nil, r.Err()
	}
	m.Payload = append([]byte(nil), m.Payload...) // m refers to the request, which is reused
	if err := n.adoptions.awaitReadableStep(ctx, step); err != nil {
		return nil, err
	}
	if err := n.awaitLease(ctx, step); err != nil {
		return nil, err
	}
	if !n.state.IsCurrent(node, from) || !n.state.IsCurrent(n.name(), step) {
		return nil, errGivenUp
	}
	unread := n.adoptions.unread.Load()
	if n.refuseUnread(unread, m.TopicName, m.QoS, []string{group}, true).IsError() {
		return nil, errStoreAway
	}
	if n.attempts.has(attempt) { // this node has answered before, but the answer was lost
		return answer(passTaken), nil
	}
	g := n.givingOf(attempt)
	if g == nil {
		var why byte
		if g, why = n.giveToGroup(group, m, doubtful, attempt); g == nil {
			if n.wasGivenUpSince(step) { // the members may have been here a moment ago
				return nil, errGivenUp
			}
			return answer(why), nil
		}
	}
	if code := g.wait(ctx); code.IsError() {
		return nil, fmt.Errorf("shoal: pass message on: %w", &Error{ReasonCode: code})
	}
	return answer(passTaken), nil
}

// giving is a message that a member of a group on this node gets, until its store has it.
type giving struct {
	done chan struct{}
	code packets.ReasonCode
}

// wait returns the result, or ServerUnavailable if ctx ends first.
func (g *giving) wait(ctx context.Context) packets.ReasonCode {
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

// givingOf returns the giving for a passing.attempt, or nil.
func (n *clusterNode) givingOf(attempt uint64) *giving {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.givings[attempt]
}

// giveToGroup gives a message to a member of a group on this node. If that is not possible, it
// returns nil and the answer to callPass.
func (n *clusterNode) giveToGroup(group string, m *core.Message, doubtful bool,
	attempt uint64,
) (given *giving, why byte) {
	g := n.b.groups.get(group)
	if g == nil {
		return nil, passNone
	}
	sc := n.b.scratch()
	defer sc.release()
	tenure := n.leaseEpoch()
	sc.beginWaiting(m, series.ID{}, doubtful)
	r := &sc.r
	r.limitToGroups()
	given = &giving{done: make(chan struct{})}
	n.mu.Lock()
	n.givings[attempt] = given
	n.mu.Unlock()
	taken := n.b.deliverShared(sc, g)
	n.b.awaitStored(r)
	if n.leaseEpoch() != tenure {
		// The member's session may no longer belong to this node.
		r.refuse(packets.ServerUnavailable)
	}
	a := r.acceptance()
	if !taken {
		a.begin(func(packets.ReasonCode) {})
		n.givingEnds(attempt, given, packets.ServerUnavailable)
		switch {
		case sc.leaving:
			return nil, passMoving
		case sc.full != "":
			return nil, passFull
		}
		return nil, passNone
	}
	a.begin(func(code packets.ReasonCode) { n.givingEnds(attempt, given, code) })
	return given, passTaken
}

func (n *clusterNode) givingEnds(attempt uint64, g *giving, code packets.ReasonCode) {
	n.mu.Lock()
	if !code.IsError() {
		n.attempts.add(attempt)
	}
	delete(n.givings, attempt)
	n.mu.Unlock()
	g.code = code
	close(g.done)
}
