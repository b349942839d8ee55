package behaviour_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// retainMany retains n messages below a level.
func (w *world) retainMany(level string, n int, qos packets.QoS) {
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			assert.NoError(w.t, w.node(0).Publish(w.t.Context(), shoal.Message{
				TopicName: fmt.Sprint(level, "/", i), Payload: make([]byte, 2000), QoS: qos, Retain: true,
			}))
		})
	}
	wg.Wait()
	time.Sleep(time.Second)
}

// Guarantee 8: the retained value passes through the leader, while the earlier messages of its topic
// take a slow link.
func TestNoOlderMessageFollowsARetainedOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, cluster: clustertest.New(t, 3)}
		r := bubble.RolesOf(t, w.cluster)
		other, err := w.node(r.Other).Subscribe(t.Context(), []string{"#"}, shoal.SubscribeOptions{})
		require.NoError(t, err)
		defer other.Close()
		pub := w.connect(r.Publisher, "pub", true, nil)
		pub.Conn = drained(pub.Conn)
		for _, qos := range []packets.QoS{0, 1} {
			topic := fmt.Sprint("t/", qos)
			sub := w.connect(r.Other, "sub", true, nil)
			w.cluster.Network().SetSpeed(w.cluster.Node(r.Publisher).Name, w.cluster.Node(r.Other).Name, 200_000)
			pub.PublishAsync(&packets.Publish{TopicName: "large", Payload: make([]byte, 200_000)})
			for i := range 4 {
				pub.PublishAsync(&packets.Publish{
					TopicName: topic, Payload: []byte(strconv.Itoa(i)), QoS: qos, Retain: true,
				})
			}
			time.Sleep(50 * time.Millisecond)
			program := make(chan []string)
			go func() { program <- programGets(t, w.node(r.Other), topic, qos) }()
			sub.Subscribe(qos, topic)
			var got []string
			for _, p := range readAll(t, sub, 3*time.Second) {
				got = append(got, string(p.Payload))
			}
			for _, got := range [][]string{got, <-program} {
				require.IsIncreasing(t, got)
				require.Equal(t, "3", got[len(got)-1])
			}
			sub.Disconnect()
		}
	})
}

func programGets(t *testing.T, b *shoal.Broker, topic string, qos packets.QoS) (got []string) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	sub, err := b.Subscribe(ctx, []string{topic}, shoal.SubscribeOptions{QoS: qos})
	if assert.NoError(t, err) {
		_ = sub.Each(ctx, func(m shoal.Message) { got = append(got, string(m.Payload)) })
		assert.NoError(t, sub.Close())
	}
	return got
}

// drained discards what the broker sends.
func drained(c net.Conn) net.Conn {
	_ = c.SetReadDeadline(time.Time{})
	go func() { _, _ = io.Copy(io.Discard, c) }()
	return c
}

// readAll returns the messages that come until there is a pause.
func readAll(t *testing.T, c *mqtttest.Client, pause time.Duration) (list []*packets.Publish) {
	defer func(old time.Duration) { c.Timeout = old }(c.Timeout)
	for c.Timeout = pause; ; {
		p, err := c.TryNext()
		require.NoError(t, err)
		if p == nil {
			return list
		}
		if m, ok := p.(*packets.Publish); ok {
			list = append(list, m)
		}
	}
}

func TestRetainedMessagesComeBeforeLiveOnes(t *testing.T) {
	const each, live = 300, 40
	aloneAndInACluster(t, func(t *testing.T, w *world) {
		w.retainMany("a", each, 0)
		w.retainMany("b", each, 2)
		w.retainMany("c", 30, 1)
		for _, c := range []struct {
			qos     packets.QoS
			clean   bool
			filters []string
			want    int
		}{
			{0, true, []string{"a/#", "b/#"}, 2 * each},
			{1, true, []string{"b/#", "a/#"}, 2 * each},
			{2, false, []string{"a/#", "b/#"}, 2 * each},
			{1, false, []string{"c/#"}, 30},
		} {
			sub := w.connect(1, fmt.Sprint(c), c.clean, nil)
			sub.Subscribe(c.qos, append(c.filters, "live")...)
			for i := range live {
				w.publish(shoal.Message{TopicName: "live", QoS: packets.QoS(i % 3), Payload: []byte{byte(i)}})
			}
			got := readAll(t, sub, time.Second)
			require.Len(t, got, c.want+live, c)
			last := map[int]int{}
			for i, p := range got {
				require.Equal(t, i < c.want, p.Retain, "message %d of %v", i, c)
				if !p.Retain {
					n := int(p.Payload[0])
					require.LessOrEqual(t, last[n%3], n)
					last[n%3] = n
				}
			}
			sub.Disconnect()
		}
	})
}

// The messages that wait for the retained ones are acknowledged, so they survive whatever happens to
// the connection or to the node.
func TestLiveMessagesThatWaitAreKept(t *testing.T) {
	aloneAndInACluster(t, func(t *testing.T, w *world) {
		w.retainMany("a", 300, 1)
		for _, end := range []string{"closes", "moves", "fails"} {
			sub := w.connect(1, end, false, nil)
			sub.Subscribe(2, "a/#", "live")
			for i := range 10 {
				w.publish(shoal.Message{TopicName: "live", QoS: 2, Payload: []byte{byte(i)}})
			}
			switch {
			case end == "fails" && w.cluster != nil:
				w.cluster.Kill(1)
				time.Sleep(5 * time.Second)
			case end == "closes":
				sub.Close()
			}
			var got []byte
			for _, p := range readAll(t, w.connect(2, end, false, nil), time.Second) {
				if p.TopicName == "live" {
					got = append(got, p.Payload...)
				}
			}
			require.Equal(t, []byte{0, 1, 2, 3, 4, 5, 6, 7, 8, 9}, got, end)
		}
	})
}

func TestLiveMessagesThatWaitEndWithTheirSession(t *testing.T) {
	aloneAndInACluster(t, func(t *testing.T, w *world) {
		w.retainMany("a", 300, 1)
		w.connect(1, "c", false, nil).Subscribe(1, "a/#", "live")
		w.publish(shoal.Message{TopicName: "live", QoS: 1})
		w.connect(1, "c", true, nil).ExpectNothing(time.Second)
		require.Zero(t, w.node(1).Metrics().QueuedBytes)
	})
}

// Guarantee 6: a retained message is replaced while a SUBSCRIBE waits for the cluster. The client
// gets the new values at once, and its node has them in the log only later. The publisher goes on
// with another topic, which overwrites the memory that its earlier packets were read into.
func TestReplacedRetainedMessageDoesNotComeLast(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, cluster: clustertest.New(t, 3)}
		r := bubble.RolesOf(t, w.cluster)
		sub := w.connect(r.Other, "sub", true, nil)
		near, far := w.connect(r.Other, "near", true, nil), w.connect(r.Publisher, "far", true, nil)
		bubble.DelayAll(w.cluster, 5*time.Millisecond)
		for round := range 64 {
			pub := []*mqtttest.Client{near, far}[round%2]
			times := 1 + round/2%2 // a SUBSCRIBE may have a filter twice [MQTT-3.8.4-5]
			topic := fmt.Sprint("t/", round)
			retain := func(value string) {
				pub.Send(&packets.Publish{TopicName: topic, Payload: []byte(value), Retain: true})
			}
			var got []*packets.Publish
			var reader sync.WaitGroup
			retain("0")
			time.Sleep(30 * time.Millisecond)
			sub.Send(&packets.Subscribe{
				PacketID:      1,
				Subscriptions: slices.Repeat([]packets.Subscription{{TopicFilter: topic}}, times),
			})
			reader.Go(func() { got = readAll(t, sub, 100*time.Millisecond) })
			for range round / 4 { // these make the SUBSCRIBE wait for one more round
				pub.Send(&packets.Publish{TopicName: "other", Payload: []byte("x"), Retain: true})
				time.Sleep(4 * time.Millisecond)
			}
			retain("1")
			retain("2")
			pub.Send(&packets.Publish{TopicName: "elsewhere"})
			var values []string
			reader.Wait()
			for _, p := range got {
				values = append(values, string(p.Payload))
			}
			assert.True(t, slices.IsSorted(values), "round %d: %v", round, values)
			assert.Contains(t, values, "2", "round %d", round)
		}
	})
}

// Guarantee 6: a node fails before a client has all retained messages, so they come again when it
// resumes its session. Some are replaced just then, which its new node has in the log only later.
func TestReplacedRetainedMessageDoesNotComeLastAfterAFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const count = 50
		w := &world{t: t, cluster: clustertest.New(t, 3)}
		r := bubble.RolesOf(t, w.cluster)
		w.retainMany("t", count, 1)
		connect := connectOf("sub", day)
		connect.Properties.ReceiveMaximum = packets.Some(uint16(1))
		slow := mqtttest.New(t, w.cluster.Dial(t, r.Other), packets.V5)
		slow.Connect(connect)
		slow.Manual = true
		slow.Subscribe(1, "t/#")
		w.cluster.Kill(r.Other)
		time.Sleep(20 * time.Second)

		pub := w.connect(r.Publisher, "pub", true, nil)
		bubble.DelayAll(w.cluster, 10*time.Millisecond)
		var publisher sync.WaitGroup
		publisher.Go(func() {
			for i := range count {
				pub.PublishAsync(&packets.Publish{
					TopicName: fmt.Sprint("t/", i), Payload: []byte("new"), QoS: 1, Retain: true,
				})
				time.Sleep(4 * time.Millisecond)
			}
		})
		time.Sleep(10 * time.Millisecond)
		sub := mqtttest.New(t, w.cluster.Dial(t, r.Publisher), packets.V5)
		require.True(t, sub.Connect(connectOf("sub", day)).SessionPresent)
		endsWithNew := make(map[string]bool)
		for _, p := range readAll(t, sub, time.Second) {
			endsWithNew[p.TopicName] = string(p.Payload) == "new"
		}
		publisher.Wait()
		for i := range count {
			assert.True(t, endsWithNew[fmt.Sprint("t/", i)], "t/%d", i)
		}
	})
}
