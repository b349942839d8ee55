package node

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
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
		sc := n.b.NewBatch()
		p := packets.Publish{TopicName: "t", QoS: 1}
		sc.Routed().Internals().Begin(&p, "publisher", nil, sc)
		entered := n.Routing().Enter() // as in Broker.route
		sc.Internals().Match()
		n.b.Internals().RouteLocal(sc, false)

		subscribed := engine.AppendSubscription(nil, engine.SubscriptionFixture{Filter: "t", QoS: 1}.Build())
		n.failovers.add(&failover{index: 3, failed: "x", sessions: []engine.FailoverSession{{
			ClientID: "s", Placement: fsm.Placement{Owner: "self", FailoverIndex: 3},
			Stored: &fsm.Session{Expiry: 60, Subscriptions: map[string][]byte{"t": subscribed}},
		}}})
		synctest.Wait()
		n.clusterNode.Route(sc)
		n.Routing().Leave(entered)
		sc.Release()
		synctest.Wait()
		s := n.b.Sessions().Get("s")
		require.Len(t, numbers(s), 1)
		s.Internals().StopExpiry()
		(*n.Member.Internals().Cancel)()
	})
}
