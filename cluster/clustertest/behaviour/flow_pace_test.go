package behaviour_test

import (
	"encoding/binary"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
)

// stream publishes n messages with their time, one in each interval, and returns at once.
func (w *world) stream(n int, interval time.Duration, qos packets.QoS, size int) (wait func()) {
	var wg sync.WaitGroup
	wg.Go(func() {
		for range n {
			payload := make([]byte, size)
			binary.BigEndian.PutUint64(payload, uint64(time.Now().UnixNano()))
			m := shoal.Message{TopicName: "t", QoS: qos, Payload: payload}
			if err := w.node(0).Publish(w.t.Context(), m); err != nil {
				w.t.Error(err)
				return
			}
			time.Sleep(interval)
		}
	})
	return wg.Wait
}

func age(p *packets.Publish) time.Duration {
	return time.Since(time.Unix(0, int64(binary.BigEndian.Uint64(p.Payload))))
}

func next(t *testing.T, c *mqtttest.Client, limit time.Duration) packets.Packet {
	c.Timeout = limit
	p, err := c.TryNext()
	require.NoError(t, err)
	c.Timeout = 5 * time.Second
	return p
}

func acknowledge(c *mqtttest.Client, ids []uint16) {
	var acks []byte
	for _, id := range ids {
		acks = packets.AppendAck(acks, packets.TypePubAck, c.Version, id, packets.Success)
	}
	if acks != nil {
		c.SendRaw(acks)
	}
}

// A collector of metrics acknowledges when it has written a batch, which it does every three seconds.
func TestConsumerThatAcknowledgesInBatchesKeepsUp(t *testing.T) {
	longtest.Only(t, "a long load")
	aloneAndInACluster(t, func(t *testing.T, w *world) {
		for _, first := range []time.Duration{3 * time.Second, time.Second / 2} {
			consumeInBatches(t, w, first)
		}
	})
}

// consumeInBatches gets 1,200 messages, 100 a second. The first batch is written after first.
func consumeInBatches(t *testing.T, w *world, first time.Duration) {
	sub := w.connect(1, "sub", true, nil)
	sub.Subscribe(1, "t")
	sub.Manual = true
	defer w.stream(1200, 10*time.Millisecond, 1, 8)()
	began := time.Now()
	got := 0
	for flush := began.Add(first); flush.Sub(began) < 16*time.Second; flush = flush.Add(3 * time.Second) {
		var ids []uint16
		for time.Now().Before(flush) {
			if p, ok := next(t, sub, time.Until(flush)).(*packets.Publish); ok {
				ids = append(ids, p.PacketID)
			}
			if len(ids) == 1000 {
				acknowledge(sub, ids)
				got += len(ids)
				ids = nil
			}
		}
		acknowledge(sub, ids)
		got += len(ids)
	}
	require.Equal(t, 1200, got, first)
}

// buffered reads ahead, as the kernel does for a socket.
func buffered(c net.Conn) net.Conn {
	near, far := wire.Pipe("buffer")
	go func() { _, _ = io.Copy(far, c); _ = far.Close() }()
	go func() { _, _ = io.Copy(c, far); _ = c.Close() }()
	return near
}

// A client handles one message after another, and returns to a backlog.
func TestSlowConsumerGetsItsPingAnswered(t *testing.T) {
	longtest.Only(t, "a long load")
	aloneAndInACluster(t, func(t *testing.T, w *world) {
		for _, c := range []struct {
			each     time.Duration
			together bool // it writes its acknowledgements when it has nothing more to read
			n        int
			most     time.Duration
		}{
			{20 * time.Millisecond, false, 1000, 1200 * time.Millisecond},
			{500 * time.Millisecond, false, 100, 10500 * time.Millisecond},
			{20 * time.Millisecond, true, 1000, 2500 * time.Millisecond},
		} {
			sub := w.connect(1, "sub", false, nil)
			sub.Subscribe(1, "t")
			sub.Disconnect()
			w.stream(c.n, 0, 1, 8)()
			sub = w.connect(1, "sub", false, buffered)
			sub.Manual = true
			var ids []uint16
			var pinged time.Time
			for got := 0; got < c.n; {
				if pinged.IsZero() {
					pinged = time.Now()
					sub.Send(&packets.PingReq{})
				}
				switch p := next(t, sub, time.Millisecond).(type) {
				case *packets.PingResp:
					require.LessOrEqual(t, time.Since(pinged), c.most, c)
					pinged = time.Time{}
					if c.together {
						acknowledge(sub, ids)
						ids = nil
					}
					time.Sleep(time.Millisecond)
				case *packets.Publish:
					time.Sleep(c.each)
					got++
					ids = append(ids, p.PacketID)
					if !c.together || got == c.n {
						acknowledge(sub, ids)
						ids = nil
					}
				}
			}
			sub.Close()
			require.NoError(t, w.node(0).DeleteSession(t.Context(), "sub"))
		}
	})
}

// slowLink reads 100 kB in a second.
type slowLink struct{ net.Conn }

func (c slowLink) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 1000)])
	time.Sleep(time.Duration(n) * 10 * time.Microsecond)
	return n, err
}

func slow(c net.Conn) net.Conn { return slowLink{c} }

func TestQoS0AtTwiceTheRateOfTheLink(t *testing.T) {
	longtest.Only(t, "a long load")
	aloneAndInACluster(t, func(t *testing.T, w *world) {
		// The two sizes are kept in different ways.
		for _, size := range []int{1000, 5000} {
			sub := w.connect(1, "sub", true, slow)
			sub.Subscribe(0, "t")
			n, got := 30*200_000/size, 0
			before := w.node(1).Metrics().Dropped[shoal.DropSlowConsumer]
			wait := w.stream(n, 30*time.Second/time.Duration(n), 0, size)
			var pinged time.Time
			for p := next(t, sub, time.Second); p != nil; p = next(t, sub, time.Second) {
				m, ok := p.(*packets.Publish)
				if !ok {
					require.Less(t, time.Since(pinged), time.Second)
					continue
				}
				require.Less(t, age(m), 9*time.Second)
				got++
				if time.Since(pinged) > 2*time.Second {
					pinged = time.Now()
					sub.Send(&packets.PingReq{})
				}
			}
			wait()
			require.Greater(t, got, n/2, "the link was idle")
			require.EqualValues(t, n-got, w.node(1).Metrics().Dropped[shoal.DropSlowConsumer]-before)
			require.Equal(t, "t", lastDropped(t, w.node(1), "sub"))
			sub.Disconnect()
		}
	})
}

func lastDropped(t *testing.T, b *shoal.Broker, id string) string {
	d, err := b.Client(t.Context(), id, shoal.ClientOptions{})
	require.NoError(t, err)
	return d.Drops[0].LastTopic
}

// burst sends what takes the link a number of seconds, and then a QoS 1 message.
func burst(t *testing.T, w *world, seconds int) {
	sub := w.connect(1, "sub", true, slow)
	sub.Subscribe(1, "t", "end")
	w.stream(100*seconds, 0, 0, 1000)()
	w.publish(shoal.Message{TopicName: "end", QoS: 1})
	got := readAll(t, sub, time.Second)
	require.Len(t, got, 100*seconds+1)
	require.Equal(t, "end", got[len(got)-1].TopicName)
}

func TestShortBurstOfQoS0LosesNothingAndKeepsItsPlace(t *testing.T) {
	longtest.SingleIfQuick(t)
	aloneAndInACluster(t, func(t *testing.T, w *world) { burst(t, w, 25) })
}

func TestQoS0WaitCanBeLonger(t *testing.T) {
	longtest.SingleIfQuick(t)
	aloneAndInACluster(t, func(t *testing.T, w *world) { burst(t, w, 38) },
		shoal.WithLimits(shoal.Limits{QoS0Wait: time.Hour}))
}
