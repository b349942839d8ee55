package inproc

import (
	"context"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
)

// A bridge has one session in the cluster, or one for each node if it is spread. So a session is
// left over when a node does not return, or when a new version of the bridge is spread and the old
// one was not, or the reverse. A node on which the bridge is active then connects to that session,
// ends its subscriptions, gives its messages to the bridge, and deletes it.

const (
	// leftoverInterval is how long a session must have had no connection to count as left over. A
	// bridge that stands by takes its session sooner. Until then, both sessions get each message.
	leftoverInterval = time.Second
	// leftoverPause is the time between two searches while the bridge has no other session, and
	// none starts. A node that catches up by a snapshot is not told of the claims in it.
	leftoverPause = 5 * time.Minute
	// leftoverBuffer limits the messages of such a session that the bridge has not acknowledged.
	leftoverBuffer = 1024
)

// BridgeID returns the ClientID of a bridge that is not spread.
func BridgeID(bridge string) string { return naming.QueueID(bridge, "") }

// SpreadID returns the ClientID of a spread bridge on a node.
func SpreadID(bridge, node string) string { return BridgeID(bridge) + "@" + node }

// startDraining makes Next return the messages of the bridge's leftover sessions too, until the
// connection ends.
func (s *Subscription) startDraining() {
	if s.opts.Bridge == "" || naming.QueueOf(s.id) != "" {
		return
	}
	ctx, cancel := context.WithCancel(s.b.Life())
	s.draining.Go(func() {
		<-s.ended
		cancel()
	})
	s.draining.Go(func() {
		s.drainRetired(ctx)
		s.drainLeftovers(ctx)
	})
}

func (s *Subscription) drainLeftovers(ctx context.Context) {
	var before map[string]uint64 // the idle sessions, with the epochs of their last claims
	watchSessions(ctx, s.b.ReservedIDs(), func() bool {
		siblings := s.siblings()
		now := make(map[string]uint64)
		for _, id := range siblings {
			epoch, idle := isIdle(ctx, s.b, id)
			if !idle {
				continue
			}
			now[id] = epoch
			if was, wasIdle := before[id]; wasIdle && was == epoch {
				s.drain(ctx, id, epoch)
			}
		}
		before = now
		return len(siblings) > 0
	})
}

// watchSessions calls search each leftoverInterval, as long as that finds something. Otherwise it
// waits until a session starts.
func watchSessions(ctx context.Context, ids *engine.SystemIDs, search func() (found bool)) {
	for {
		began := ids.NextSession()
		if !syncx.Sleep(ctx, leftoverInterval) {
			return
		}
		if search() {
			continue
		}
		select {
		case <-began:
		case <-time.After(leftoverPause):
		case <-ctx.Done():
		}
	}
}

// siblings returns the other sessions of the bridge. A spread bridge runs on all nodes, so each
// node takes only its own sessions.
func (s *Subscription) siblings() []string {
	ids := s.b.SystemSessions(naming.KindBridge, s.opts.Bridge)
	ids = slices.DeleteFunc(ids, func(id string) bool {
		isWanted := func(q Queue) bool { return q.Name == naming.QueueOf(id) }
		return id == s.id || slices.ContainsFunc(s.opts.Further, isWanted)
	})
	cl := s.b.Cluster()
	if cl == nil || s.id != BridgeID(s.opts.Bridge) {
		return ids
	}
	for _, node := range slices.Concat(cl.State().Members(), cl.State().FailedNodes()) {
		id := SpreadID(s.opts.Bridge, node)
		if cl.State().Placement(id) != nil && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// isIdle reports whether a session exists, and neither its node nor this one wants it.
func isIdle(ctx context.Context, b *engine.Broker, id string) (epoch uint64, idle bool) {
	if b.ReservedIDs().State(id) != stateUnwanted {
		return 0, false
	}
	cl := b.Cluster()
	if cl == nil {
		return 0, true
	}
	node, epoch := locateSession(cl.Member, id)
	if node == "" || node == cl.Name() {
		return epoch, node != ""
	}
	return epoch, askState(ctx, cl.Member, node, id) == stateUnwanted
}

// drain empties and deletes a leftover session, unless it has been claimed since epoch. After an
// error, the session stays for the next attempt. A node that wants the session may take it at any
// time.
func (s *Subscription) drain(ctx context.Context, id string, epoch uint64) {
	if ctx.Err() != nil || !s.b.ReservedIDs().Take(id, stateUnwanted) {
		return
	}
	o := s.opts
	o.Buffer = min(o.Buffer, leftoverBuffer)
	o.Settings, o.Further = naming.QueueSettings{}, nil
	left := newSubscription(s.b, id, epoch, o)
	left.isLeftover = true
	if err := left.connect(ctx, nil); err != nil {
		s.b.ReservedIDs().Release(id)
		return
	}
	for ctx.Err() == nil && !left.HasEnded() {
		if messages, _ := s.b.QueueSize(id); messages == 0 {
			left.close(true)
			return
		}
		s.offerFrom(ctx, left)
	}
	_ = left.Close() // cannot fail
}

// offerFrom passes on the messages of left for electionInterval.
func (s *Subscription) offerFrom(ctx context.Context, left *Subscription) {
	ctx, cancel := context.WithTimeout(ctx, electionInterval)
	defer cancel()
	for {
		m, d, err := left.Next(ctx)
		if err != nil {
			return
		}
		s.Offer(m, d.Stamp, d.Forwarded, leftoverSource{d})
	}
}

// leftoverSource is the Source of a message in a leftover session.
type leftoverSource struct{ delivery *Delivery }

func (s leftoverSource) Finished(refused bool) {
	if refused {
		s.delivery.Refuse()
		return
	}
	s.delivery.Finish(packets.Success)
}
