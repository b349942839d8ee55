package durability_test

import (
	"context"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/internal/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// outage is longer than a node waits for its store before it refuses messages.
const outage = 7 * time.Second

// failing is where a publisher and a subscriber connect, and the ways to the store that break.
type failing struct {
	pub, sub dialer
	ways     []*way
}

func (f failing) setBroken(broken bool) {
	for _, w := range f.ways {
		w.broken.Store(broken)
	}
}

// Guarantee 4, "Record only what is certain": the store fails before a QoS 2 message is published,
// or from any step of its exchange on, for so long that messages are refused. The publisher repeats
// what has had no answer [MQTT-4.4.0-1], and the subscriber gets the message exactly once
// [MQTT-4.3.3-10]. The publisher has MQTT 3.1.1, in which a refusal ends the connection. With 5.0,
// a refusal ends the exchange, and the client does not repeat the message [MQTT-4.4.0-2].
func TestQoS2ComesOnceIfTheStoreFailsAtAnyStep(t *testing.T) {
	cases := map[string]func(t *testing.T) failing{
		"single broker":                 failingBroker,
		"same node":                     failingCluster(0, 0, 1, 2),
		"other node":                    failingCluster(1, 0, 1, 2),
		"only for the publisher's node": failingCluster(1, 0),
		"only for the other node":       failingCluster(1, 1),
	}
	for name, start := range longtest.Cases(t, cases, "single broker", "other node") {
		t.Run(name, func(t *testing.T) {
			t.Run("refuses already", func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { breakExchange(t, start(t), -1) })
			})
			atEveryStep(t, func(t *testing.T, step int) bool {
				return breakExchange(t, start(t), step)
			})
		})
	}
}

// failingCluster has the publisher on node 0, the subscriber on the node sub, and a store that
// fails for some nodes. The nodes are counted from the one behind the leader.
func failingCluster(sub int, nodes ...int) func(t *testing.T) failing {
	return func(t *testing.T) failing {
		c, stores := withFarStore(t)
		leader := c.Leader()
		node := func(i int) int { return (leader + 1 + i) % 3 }
		f := failing{pub: firstOf(c, node(0)), sub: firstOf(c, node(sub))}
		for _, i := range nodes {
			f.ways = append(f.ways, &stores[node(i)].way)
		}
		bubble.DelayAll(c, hop)
		return f
	}
}

// farDisk is the store of a single broker, whose writes have to travel.
type farDisk struct {
	shoal.Storage
	way
}

func (s *farDisk) Commit(ctx context.Context, ops []shoal.Op) error {
	return s.travel(func() error { return s.Storage.Commit(ctx, ops) })
}

func failingBroker(t *testing.T) failing {
	network, store := memnet.New(1), &farDisk{Storage: memory.New()}
	host := network.Host("broker")
	address := net.JoinHostPort(host.IP(), "1883")
	l, err := host.Listen(address)
	require.NoError(t, err)
	b, err := shoal.New(shoal.WithAnonymous(), shoal.WithListener(l), shoal.WithStorage(store))
	require.NoError(t, err)
	require.NoError(t, b.Start(context.Background()))
	t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
	dial := func(ctx context.Context) (net.Conn, error) {
		return network.Host("client").Dial(ctx, address)
	}
	return failing{pub: dial, sub: dial, ways: []*way{&store.way}}
}

// breakExchange reports whether the exchanges of both clients were complete before the store
// failed. With the step -1, it has failed long before the message is published.
func breakExchange(t *testing.T, f failing, step int) (ended bool) {
	pub := startDevice(t, "pub", packets.V311, f.pub)
	sub := startDevice(t, "sub", packets.V5, f.sub)
	sub.subscribe("t")
	if step < 0 {
		refuseAlready(t, f)
	}
	pub.send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: 7, Payload: []byte("once")})
	awaitStep(max(step, 0))
	_, pubIdle := pub.state()
	got, subIdle := sub.state()
	ended = pubIdle && subIdle && len(got) > 0
	f.setBroken(true)
	time.Sleep(outage)
	f.setBroken(false)
	time.Sleep(4 * time.Second)

	got, subIdle = sub.state()
	_, pubIdle = pub.state()
	require.True(t, pubIdle, "the publisher's session is gone, or its exchange is not complete")
	require.Equal(t, map[string]int{"once": 1}, got)
	require.True(t, subIdle, "the subscriber's session is gone, or its exchange is not complete")

	// Nothing that was recorded must stop the next message with the same packet identifier.
	pub.send(&packets.Publish{TopicName: "t", QoS: 2, PacketID: 7, Payload: []byte("next")})
	time.Sleep(time.Second)
	got, _ = sub.state()
	require.Equal(t, map[string]int{"once": 1, "next": 1}, got)
	return ended
}

// refuseAlready makes the store fail, and has another client find that out on the subscriber's
// node. The publisher's node, if it is another one, may still think that the store works.
func refuseAlready(t *testing.T, f failing) {
	t.Helper()
	conn, err := f.sub(t.Context())
	require.NoError(t, err)
	other := &mqtt.Client{T: t, Conn: conn, Version: packets.V5}
	defer other.Drop()
	other.SendConnect("other", mqtt.Expiry(3600))
	mqtt.Expect[*packets.ConnAck](other)
	other.Subscribe(1, "other")
	f.setBroken(true)
	other.Send(&packets.Publish{TopicName: "other", QoS: 1, PacketID: 1})
	time.Sleep(outage)
}
