package engine

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 5: this node creates an inherited session while it delivers a message to other
// sessions. When it looked for subscribers, there was no such session, so the message must be held
// for it.
func TestMessageIsRoutedWhileASessionIsAdopted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSending(t, "x")
		go n.failovers.run()
		n.remote.hold(3, "self", []string{"t"})
		sc := n.b.newBatch()
		p := packets.Publish{TopicName: "t", QoS: 1}
		sc.routed.begin(&p, "publisher", nil, sc)
		entered := n.routing.enter() // as in Broker.route
		sc.match()
		n.b.routeLocal(sc, false)

		subscribed := appendSubscription(nil, &subscription{filter: "t", qos: 1})
		n.failovers.add(&failover{index: 3, failed: "x", sessions: []failoverSession{{
			ClientID: "s", Owner: fsm.Owner{Home: "self", Since: 3},
			Kept: &fsm.Session{Expiry: 60, Subscriptions: map[string][]byte{"t": subscribed}},
		}}})
		synctest.Wait()
		n.clusterNode.route(sc)
		n.routing.leave(entered)
		sc.release()
		synctest.Wait()
		s := n.b.sessions.get("s")
		require.Len(t, numbers(s), 1)
		s.stopExpiry()
		n.cancel()
	})
}
