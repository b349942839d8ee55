package brokertest

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
)

// These benchmarks show what an Authorizer costs. The file uses only the public API and nothing of
// its package, so that a copy of it measures an earlier release.

// benchAuthorizer allows everything, or with restricts all topics but one.
type benchAuthorizer struct{ restricts bool }

func (benchAuthorizer) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: "user"}, nil
}

func (a benchAuthorizer) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if a.restricts {
		r.Restrict([]shoal.TopicRule{{Filter: "t/+/secret"}, {Allow: true}})
	}
	return nil
}

func startAuthorized(b *testing.B, a benchAuthorizer, opts ...shoal.Option) *shoal.Broker {
	b.Helper()
	limits := shoal.Limits{QueuedMessages: 1 << 24, QueuedBytes: 1 << 30}
	broker, err := shoal.New(append(opts, shoal.WithAuthenticator(a), shoal.WithLimits(limits),
		shoal.WithListen("tcp://127.0.0.1:0"))...)
	require.NoError(b, err)
	require.NoError(b, broker.Start(b.Context()))
	b.Cleanup(func() { require.NoError(b, broker.Shutdown(context.Background())) })
	return broker
}

// benchClient is a client of MQTT 5 with a persistent session. It writes only when it would wait.
type benchClient struct {
	conn net.Conn
	in   *bufio.Reader
	out  []byte
}

const benchWindow = 256

func connectBench(b *testing.B, broker *shoal.Broker, id string) *benchClient {
	b.Helper()
	conn, err := new(net.Dialer).DialContext(b.Context(), "tcp", broker.Addrs()[0].String())
	require.NoError(b, err)
	b.Cleanup(func() { _ = conn.Close() })
	c := &benchClient{conn: conn, in: bufio.NewReaderSize(conn, 64<<10)}
	connect := &packets.Connect{ProtocolVersion: packets.V5, ClientID: id}
	connect.Properties.SessionExpiryInterval = packets.Some[uint32](3600)
	connect.Properties.ReceiveMaximum = packets.Some[uint16](benchWindow)
	c.ask(b, connect)
	return c
}

func (c *benchClient) ask(b *testing.B, p packets.Packet) {
	b.Helper()
	data, err := p.Append(nil, packets.V5)
	require.NoError(b, err)
	_, err = c.conn.Write(data)
	require.NoError(b, err)
	_, err = packets.Read(c.in, packets.V5, 1<<20)
	require.NoError(b, err)
}

// subscribe subscribes to t/0/#, t/1/# and so on.
func (c *benchClient) subscribe(b *testing.B, filters int) {
	b.Helper()
	for i := range filters {
		c.subscribeTo(b, fmt.Sprintf("t/%d/#", i))
	}
}

func (c *benchClient) subscribeTo(b *testing.B, filter string) {
	b.Helper()
	sub := packets.Subscription{TopicFilter: filter, QoS: 1}
	c.ask(b, &packets.Subscribe{PacketID: 1, Subscriptions: []packets.Subscription{sub}})
}

func (c *benchClient) flush() error {
	_, err := c.conn.Write(c.out)
	c.out = c.out[:0]
	return err
}

// receive reads n packets of less than 128 bytes, and acknowledges the QoS 1 messages.
func (c *benchClient) receive(n int) error {
	for range n {
		if c.in.Buffered() == 0 && len(c.out) > 0 {
			if err := c.flush(); err != nil {
				return err
			}
		}
		head, err := c.in.Peek(2)
		if err != nil {
			return err
		}
		packet, err := c.in.Peek(2 + int(head[1]))
		if err != nil {
			return err
		}
		if packet[0] == 0x32 {
			id := packet[4+packet[3]:]
			c.out = append(c.out, 0x40, 2, id[0], id[1])
		}
		_, _ = c.in.Discard(len(packet)) // they are in the buffer
	}
	return c.flush()
}

// publish sends up to benchWindow messages, the first of which has the number from, to the topics
// of subscribe. It waits for their acknowledgements.
func (c *benchClient) publish(from, n, topics int, qos packets.QoS) (err error) {
	p := packets.Publish{QoS: qos, Payload: make([]byte, 64)}
	for i := range n {
		p.TopicName = fmt.Sprintf("t/%d/value", (from+i)%topics)
		p.PacketID = uint16(qos) * uint16(i+1)
		if c.out, err = p.Append(c.out, packets.V5); err != nil {
			return err
		}
	}
	if err := c.flush(); err != nil {
		return err
	}
	return c.receive(n * int(qos))
}

// BenchmarkAuthorizedDelivery measures one message to ten connected subscribers.
func BenchmarkAuthorizedDelivery(b *testing.B) {
	for _, c := range []struct {
		name string
		qos  packets.QoS
		benchAuthorizer
	}{{name: "qos0"}, {name: "qos1", qos: 1}, {"qos1-restricted", 1, benchAuthorizer{true}}} {
		b.Run(c.name, func(b *testing.B) {
			broker := startAuthorized(b, c.benchAuthorizer)
			var subscribers []*benchClient
			for i := range 10 {
				subscribers = append(subscribers, connectBench(b, broker, fmt.Sprint(i)))
				subscribers[i].subscribe(b, 1)
			}
			publisher := connectBench(b, broker, "publisher")
			b.ResetTimer()
			for sent := 0; sent < b.N; sent += benchWindow {
				n := min(benchWindow, b.N-sent)
				var wg sync.WaitGroup
				for _, subscriber := range subscribers {
					wg.Go(func() {
						if err := subscriber.receive(n); err != nil {
							b.Error(err)
						}
					})
				}
				require.NoError(b, publisher.publish(sent, n, 1, c.qos))
				wg.Wait()
			}
		})
	}
}

// BenchmarkAuthorizedBacklog measures one message of a backlog on the disk that a client drains.
func BenchmarkAuthorizedBacklog(b *testing.B) {
	for _, c := range []struct {
		name    string
		filters int
		benchAuthorizer
	}{
		{name: "one-filter", filters: 1},
		{name: "fifty-filters", filters: 50},
		{"restricted", 1, benchAuthorizer{true}},
	} {
		b.Run(c.name, func(b *testing.B) {
			store := disk.Open(filepath.Join(b.TempDir(), "mqtt.db"), disk.WithNoSync())
			broker := startAuthorized(b, c.benchAuthorizer, shoal.WithStorage(store))
			device := connectBench(b, broker, "device")
			device.subscribe(b, c.filters)
			require.NoError(b, broker.Disconnect(b.Context(), "device", shoal.DisconnectOptions{}))
			publisher := connectBench(b, broker, "publisher")
			for sent := 0; sent < b.N; sent += benchWindow {
				require.NoError(b, publisher.publish(sent, min(benchWindow, b.N-sent), c.filters, 1))
			}
			b.ResetTimer()
			require.NoError(b, connectBench(b, broker, "device").receive(b.N))
			b.StopTimer()
		})
	}
}
