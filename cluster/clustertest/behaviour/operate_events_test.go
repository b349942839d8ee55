package behaviour_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/packets"
)

// notes records events as texts.
type notes struct {
	mu   sync.Mutex
	list []string
}

func (n *notes) add(format string, args ...any) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.list = append(n.list, fmt.Sprintf(format, args...))
}

// take returns the events since the last call, when no more are to be expected.
func (n *notes) take() (list []string) {
	time.Sleep(time.Second)
	n.mu.Lock()
	defer n.mu.Unlock()
	list = n.list
	n.list = nil
	return list
}

type messageNotes struct{ notes }

func (n *messageNotes) MessageAcknowledged(e shoal.AcknowledgedEvent) {
	n.add("%s acknowledged %s, QoS %d%s", e.Client.ClientID, e.Message.Payload, e.Message.QoS, e.Group)
}

func (n *messageNotes) WillPublished(e shoal.WillEvent) {
	n.add("will of %s: %s", e.Client.ClientID, e.Message.Payload)
}

func (n *messageNotes) RetainedChanged(e shoal.RetainedEvent) {
	n.add("%s=%s removed=%t expired=%t", e.Message.TopicName, e.Message.Payload, e.Removed, e.Expired)
}

type nodeNotes struct{ notes }

func (n *nodeNotes) NodeChanged(e shoal.NodeEvent) { n.add("%s %t", e.Name, e.Up) }

// All nodes have the same hook, so each event must come once.
func TestEventsOfMessages(t *testing.T) {
	var n *messageNotes
	everywhere(t, func() []shoal.Option {
		n = new(messageNotes)
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithHook(n)}
	}, func(t *testing.T, w *operated) {
		ctx := t.Context()
		c, pub := w.connect(1, "c", will(0)), w.connect(2, "pub", will(0))
		c.Subscribe(2, "t", "$share/g/s")
		pub.Publish(0, "t", "zero")
		pub.Publish(2, "t", "two")
		c.ExpectPublish("t", "zero")
		c.ExpectPublish("t", "two")
		time.Sleep(time.Second) // for the PUBREL
		c.Quiesce()
		c.Manual = true
		pub.Publish(1, "s", "one")
		pub.Publish(1, "s", "refused")
		one, refused := c.ExpectPublish("s", "one"), c.ExpectPublish("s", "refused")
		require.Equal(t, []string{"c acknowledged two, QoS 2"}, n.take())
		c.Send(&packets.PubAck{PacketID: one.PacketID})
		c.Send(&packets.PubAck{PacketID: one.PacketID})
		c.Send(&packets.PubAck{PacketID: refused.PacketID, ReasonCode: packets.UnspecifiedError})
		require.Equal(t, []string{"c acknowledged one, QoS 1$share/g/s"}, n.take())

		pub.PublishWith(&packets.Publish{TopicName: "never", QoS: 1, Retain: true})
		pub.PublishWith(&packets.Publish{TopicName: "a", QoS: 1, Retain: true, Payload: []byte("1")})
		pub.PublishWith(&packets.Publish{TopicName: "a", QoS: 1, Retain: true})
		require.Equal(t, []string{"a=1 removed=false expired=false", "a=1 removed=true expired=false"},
			n.take())
		w.retain(1, "b", "stays")
		_, err := w.node(1).DeleteRetained(ctx, "b")
		require.NoError(t, err)
		require.Equal(t, "b=kept removed=true expired=false", n.take()[2])
		pub.PublishWith(&packets.Publish{
			TopicName: "e", QoS: 1, Retain: true, Payload: []byte("2"),
			Properties: packets.Properties{MessageExpiryInterval: packets.Some[uint32](2)},
		})
		time.Sleep(3 * time.Second)
		require.Equal(t, []string{"e=2 removed=false expired=false", "e=2 removed=true expired=true"},
			n.take())

		pub.Disconnect()
		w.fail(1)
		if w.cluster != nil {
			w.cluster.Restart(1)
		}
		require.Equal(t, []string{"will of c: gone"}, n.take(), "and no retained message is reported again")
	})
}

func TestEventsOfNodes(t *testing.T) {
	t.Parallel()
	var n [3]nodeNotes
	bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
		all := []string{"c01 true", "c02 true", "c03 true"}
		for i := range n {
			require.ElementsMatch(t, all, n[i].take())
		}
		c.Kill(2)
		time.Sleep(5 * time.Second)
		require.Equal(t, []string{"c03 false"}, n[0].take())
		n[2].take()
		c.Restart(2)
		require.Equal(t, []string{"c03 true"}, n[0].take())
		require.Equal(t, all, n[2].take(), "the history in the log is not reported")
		c.Stop(2)
		require.Equal(t, []string{"c03 false", "c03 true", "c03 false"}, n[1].take())
	}, clustertest.WithDisk(), clustertest.WithBroker(func(i int) []shoal.Option {
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithHook(&n[i])}
	}))
}

// olderHook has a method whose name became that of a hook after a release.
type olderHook struct{}

func (olderHook) SessionEnded(string) {}
func (olderHook) NodeChanged(string)  {}

type mistakenHook struct{ olderHook }

func (mistakenHook) WillPublished(*shoal.WillEvent) {}

func TestMethodsWithTheNamesOfNewHooks(t *testing.T) {
	_, err := shoal.New(shoal.WithAnonymous(), shoal.WithHook(olderHook{}))
	require.NoError(t, err)
	_, err = shoal.New(shoal.WithAnonymous(), shoal.WithHook(mistakenHook{}))
	require.ErrorContains(t, err, "for a WillObserver it must be")
}
