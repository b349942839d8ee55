package engine

import (
	"context"
	"strings"
	"time"

	"github.com/shoalmq/shoal/packets"
)

const (
	staleLook = 20 * time.Millisecond
	// staleLimit is how long a node waits to learn from the replicated log who has its session.
	// If it takes longer, something else is wrong.
	staleLimit = 30 * time.Second
)

// gone finds out why the store has refused writes to some Spaces, and calls done with the result
// for those who wait for the writes.
func (n *clusterNode) gone(spaces []staleSpace, done func(packets.ReasonCode)) {
	if n.life.Err() != nil {
		done(packets.ServerShuttingDown)
		return
	}
	n.spawn(func() {
		ctx, cancel := context.WithTimeout(n.life, staleLimit)
		defer cancel()
		code := packets.Success
		for _, sp := range spaces {
			if c := n.whyGone(ctx, sp); c.IsError() {
				code = c
			}
		}
		done(code)
	})
}

func (n *clusterNode) whyGone(ctx context.Context, sp staleSpace) packets.ReasonCode {
	id, isSession := strings.CutPrefix(sp.space, sessionPrefix)
	if !isSession {
		if n.isUp() && n.state.Store().Keeper != n.name() {
			return packets.Success // the next keeper has written what belongs to all
		}
		return packets.ServerUnavailable
	}
	for {
		if code, gone := n.hasGone(id, sp.fence); gone {
			return code
		}
		select {
		case <-time.After(staleLook):
		case <-ctx.Done():
			if n.life.Err() == nil {
				n.log.Error("another cluster may be using the same store: it has a session that belongs to this node", "client_id", id)
			}
			return packets.ServerUnavailable
		}
	}
}

// hasGone reports whether the replicated log says that a session which this node writes to the
// shared store with a Fence is no longer here. code is an error if messages that the session has
// got here since may be lost.
func (n *clusterNode) hasGone(id string, fence Fence) (code packets.ReasonCode, gone bool) {
	o := n.state.Owner(id)
	switch {
	case !n.isUp():
		return packets.ServerUnavailable, true // this node was removed from the cluster
	case o == nil:
		return packets.Success, true // the session has ended
	case o.Home == "":
		return packets.ServerUnavailable, true // its home was lost, and there is no heir
	case o.Since > fence.Step:
		return packets.ServerUnavailable, true // its home was lost
	case fenceOf(o) != fence:
		return packets.Success, true // the session has moved, or a new one has begun elsewhere
	}
	return packets.Success, false
}

// awaitTaker waits for the taker alone. The log reports an error to all who wait if any session was
// lost that this node has written. The member that has taken the message may be another one. If the
// error were passed on then, the group would get the message a second time.
func (c *commonStore) awaitTaker(r *routing) {
	a, taker := r.acceptance(), r.taker
	if taker == nil {
		c.awaitPatient(a, r.durability)
		return
	}
	var fence Fence
	taker.visit(func() { fence = taker.fence })
	a.add()
	stored := newAcceptance(nil)
	c.awaitPatient(stored, r.durability)
	stored.begin(func(code packets.ReasonCode) {
		if code == packets.ServerUnavailable {
			code, _ = c.n.hasGone(taker.clientID, fence)
		}
		a.finish(code)
	})
}
