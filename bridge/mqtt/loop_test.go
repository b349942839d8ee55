package mqtt_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/packets"
)

// link is a bridge that runs in the broker with the index from, and connects to the broker to.
type link struct {
	from, to int
	out, in  bool
}

// connectBrokers starts n brokers, and returns them when all links are connected. All bridges have
// the same ClientID, which is allowed as long as they connect to different brokers.
func connectBrokers(t *testing.T, n int, via func(broker int) string, links ...link) []*another {
	t.Helper()
	brokers := make([]*another, n)
	for i := range brokers {
		brokers[i] = startAnother(t)
	}
	for _, l := range links {
		cfg := mqtt.Config{
			Addresses: []string{"mqtt://" + brokers[l.to].addr}, ClientID: "bridge",
			LocalStateTopic: "state", Via: via(l.from),
		}
		if l.out {
			cfg.Out = []mqtt.Rule{{Filter: "t/#"}}
		}
		if l.in {
			cfg.In = []mqtt.Rule{{Filter: "t/#"}}
		}
		state := join(t, brokers[l.from].addr, "state", "state")
		require.NoError(t, brokers[l.from].b.AddBridge(mqtt.New(cfg)))
		require.Equal(t, "1", string(state.await(t, 2)[1].Payload))
	}
	return brokers
}

func noVia(int) string { return "" }

// A message goes round a loop once in each direction in which the bridges lead. It reaches each
// broker once on each way, and ends at the broker where it started.
func TestMessageStopsInACircle(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		out, in bool
		copies  []int
	}{
		"two, out":    {out: true, copies: []int{2, 1}},
		"two, in":     {in: true, copies: []int{2, 1}},
		"two, both":   {out: true, in: true, copies: []int{3, 2}},
		"three, out":  {out: true, copies: []int{2, 1, 1}},
		"three, in":   {in: true, copies: []int{2, 1, 1}},
		"three, both": {out: true, in: true, copies: []int{3, 2, 2}},
	} {
		for kind, via := range map[string]func(int) string{
			"default": noVia, "named": func(i int) string { return fmt.Sprint("site", i) },
		} {
			t.Run(name+", "+kind, func(t *testing.T) {
				t.Parallel()
				n := len(c.copies)
				var links []link
				for i := range n {
					links = append(links, link{i, (i + 1) % n, c.out, c.in})
				}
				brokers := connectBrokers(t, n, via, links...)
				var observers []*there
				for _, a := range brokers {
					observers = append(observers, join(t, a.addr, "observer", "t/#"))
				}
				observers[0].publish(t, &packets.Publish{TopicName: "t/1", QoS: 1})

				for i, w := range observers {
					w.await(t, c.copies[i])
				}
				ways := c.copies[0] - 1
				bridgetest.Eventually(t, "the last copy on each way is dropped", func() bool {
					return refused(brokers) == ways
				})
				for i, w := range observers {
					require.Len(t, w.received(), c.copies[i], "broker %d", i)
				}
			})
		}
	}
}

func refused(brokers []*another) (n int) {
	for _, a := range brokers {
		n += int(a.b.Metrics().Dropped[shoal.DropRefused])
	}
	return n
}

// Bridges of different brokers do not take each other's marks for their own, although they have
// the same ClientID.
func TestChainIsNoCircle(t *testing.T) {
	t.Parallel()
	for name, links := range map[string][]link{
		"out": {{from: 0, to: 1, out: true}, {from: 1, to: 2, out: true}},
		"in":  {{from: 1, to: 0, in: true}, {from: 2, to: 1, in: true}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			brokers := connectBrokers(t, 3, noVia, links...)
			last := join(t, brokers[2].addr, "observer", "t/#")
			m := shoal.Message{TopicName: "t/1", QoS: 1, Retain: true}
			require.NoError(t, brokers[0].b.Publish(t.Context(), m))
			last.await(t, 1)
		})
	}
}

// A device or a rule may copy the properties of a message into its answer.
func TestAnswerWithTheMarkCrosses(t *testing.T) {
	t.Parallel()
	brokers := connectBrokers(t, 2, noVia, link{from: 0, to: 1, out: true, in: true})
	device := join(t, brokers[0].addr, "device", "t/command")
	backend := join(t, brokers[1].addr, "backend", "t/answer")
	backend.publish(t, &packets.Publish{TopicName: "t/command", QoS: 1})
	command := device.await(t, 1)[0]
	device.publish(t, &packets.Publish{TopicName: "t/answer", QoS: 1, Properties: command.Properties})
	backend.await(t, 1)
}

// The other broker may return what the bridge has sent before its restart, for example a retained
// message.
func TestMarkOfAnEarlierRunIsKnown(t *testing.T) {
	t.Parallel()
	brokers := connectBrokers(t, 2, noVia, link{from: 0, to: 1, in: true})
	here := join(t, brokers[0].addr, "observer", "t/#")
	far := join(t, brokers[1].addr, "observer")
	for _, mark := range []string{"bridge", "bridge ABCDEFGH", "bridge2"} {
		p := &packets.Publish{TopicName: "t/1", QoS: 1, Payload: []byte(mark), Retain: true}
		p.Properties.UserProperties = []packets.UserProperty{{Key: "shoal-hop", Value: mark}}
		far.publish(t, p)
	}
	require.Equal(t, "bridge2", string(here.await(t, 1)[0].Payload))
}
