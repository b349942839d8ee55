package brokertest

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/internal/testkit/behaviourtest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/transport/poll"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// On Linux, TestBehaviourTCP covers connections that are served in turns, except for the cases
// about time. TestBehaviourOnTheOtherPath runs these in turns, and the others on sockets with a
// goroutine, which is what a listener of the program gets.
func TestBehaviourOnTheOtherPath(t *testing.T) {
	t.Parallel()
	longtest.Only(t, "it repeats all cases")
	behaviourtest.Run(t, func(t *testing.T, c *behaviourtest.Case,
		body func(*testing.T, behaviourtest.Env),
	) {
		if c.Timed {
			synctest.Test(t, func(t *testing.T) {
				l, dial := inMemory(t)
				b := startWith(t, append(c.BrokerOptions(), shoal.WithListener(turnListener{l}))...)
				body(t, over{one{b}, dial})
			})
			return
		}
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		require.NoError(t, err)
		b := startWith(t, append(c.BrokerOptions(), shoal.WithListener(l))...)
		body(t, over{one{b}, func(ctx context.Context) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String())
		}})
	})
}

// TestBehaviourTLS runs all cases over TLS. Those about time have no sockets, so they run without.
func TestBehaviourTLS(t *testing.T) {
	t.Parallel()
	longtest.Only(t, "it repeats all cases")
	server, client := tlsConfigs(t)
	for _, scheme := range []string{"tls", "wss"} {
		t.Run(scheme, func(t *testing.T) {
			behaviourtest.Run(t, func(t *testing.T, c *behaviourtest.Case,
				body func(*testing.T, behaviourtest.Env),
			) {
				if c.Timed {
					synctest.Test(t, func(t *testing.T) {
						body(t, one{startWith(t, c.BrokerOptions()...)})
					})
					return
				}
				b := startWith(t, append(c.BrokerOptions(),
					shoal.WithListenTLS(server, scheme+"://127.0.0.1:0"))...)
				dial := func(ctx context.Context) (net.Conn, error) {
					return (&tls.Dialer{Config: client}).DialContext(ctx, "tcp", b.Addrs()[0].String())
				}
				body(t, over{one{b}, func(ctx context.Context) (net.Conn, error) {
					if scheme == "wss" {
						return mqtttest.DialWebSocket(ctx, "ws://broker/mqtt", dial)
					}
					return dial(ctx)
				}})
			})
		})
	}
}

// tlsConfigs returns the configurations of a server on 127.0.0.1 and of its client.
func tlsConfigs(t *testing.T) (server, client *tls.Config) {
	t.Helper()
	a := authtest.NewAuthority(t)
	// The cases make thousands of connections, so the handshake is a cheap one.
	return &tls.Config{Certificates: []tls.Certificate{a.Issue(t, nil)}},
		&tls.Config{RootCAs: a.Pool, CurvePreferences: []tls.CurveID{tls.CurveP256}}
}

type onAcknowledged func(shoal.AcknowledgedEvent)

func (f onAcknowledged) MessageAcknowledged(e shoal.AcknowledgedEvent) { f(e) }

// readerCalls has, for each kind of user code that the reader of a connection calls, options with
// which that code calls in.
func readerCalls(in func(clientID string)) map[string][]shoal.Option {
	hook := func(h any) []shoal.Option {
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithHook(h)}
	}
	return map[string][]shoal.Option{
		"authenticator": {shoal.WithAuthenticator(door{
			enter: func(c *shoal.Credentials) (*shoal.Principal, error) {
				in(c.ClientID)
				return &shoal.Principal{}, nil
			},
		})},
		"authorizer": {shoal.WithAuthenticator(door{allow: func(r *shoal.AccessRequest) error {
			if r.Action == shoal.ActionPublish {
				in(r.ClientID)
			}
			return nil
		}})},
		"subscribed":   hook(onSubscribed(func(e shoal.SubscribedEvent) { in(e.ClientID) })),
		"unsubscribed": hook(onUnsubscribed(func(e shoal.UnsubscribedEvent) { in(e.ClientID) })),
		"published":    hook(onPublished(func(e shoal.PublishedEvent) { in(e.ClientID) })),
		"publish": hook(onPublish(func(e *shoal.PublishEvent) error {
			in(e.Client.ClientID)
			return nil
		})),
		"acknowledged": hook(onAcknowledged(func(e shoal.AcknowledgedEvent) {
			in(e.Client.ClientID)
		})),
		"disconnected": hook(onDisconnected(func(e shoal.DisconnectedEvent) {
			in(e.Client.ClientID)
		})),
	}
}

// everyStep returns the packets of a client that causes all readerCalls.
func everyStep(id string) []packets.Packet {
	return []packets.Packet{
		&packets.Connect{ProtocolVersion: packets.V5, ClientID: id, CleanStart: true},
		&packets.Subscribe{
			PacketID: 1, Subscriptions: []packets.Subscription{{TopicFilter: id, QoS: 1}},
		},
		&packets.Publish{TopicName: id, QoS: 1, PacketID: 2},
		&packets.PubAck{PacketID: 1},
		&packets.Unsubscribe{PacketID: 3, TopicFilters: []string{id}},
		&packets.Disconnect{},
	}
}

// A turn is detached before it calls user code. Otherwise other clients would wait for the
// poller's watchdog.
func TestTurnsAreDetachedBeforeUserCode(t *testing.T) {
	for name := range readerCalls(nil) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				mine, brokers := wire.Pipe("turns")
				c := &turnConn{Conn: brokers}
				detached := make(chan bool, 1)
				b := startWith(t, readerCalls(func(string) { detached <- c.detached.Load() })[name]...)
				require.NoError(t, b.ServeConn(c))
				for _, p := range everyStep("c") {
					_, err := mine.Write(encoded(t, packets.V5, p))
					require.NoError(t, err)
					time.Sleep(time.Second) // the turn ends
				}
				require.True(t, <-detached)
			})
		})
	}
}

func dialSocket(t *testing.T, b *shoal.Broker) net.Conn {
	t.Helper()
	addr := b.Addrs()[0]
	conn, err := new(net.Dialer).DialContext(t.Context(), addr.Network(), addr.String())
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func connectSocket(t *testing.T, b *shoal.Broker, p *packets.Connect) *mqtttest.Client {
	t.Helper()
	c := mqtttest.New(t, dialSocket(t, b), packets.V5)
	c.Connect(p)
	return c
}

func requireServed(t *testing.T, b *shoal.Broker) {
	t.Helper()
	c := connectSocket(t, b, &packets.Connect{ClientID: "other", CleanStart: true})
	c.Subscribe(1, "t")
	c.Publish(1, "t", "m")
	c.ExpectPublish("t", "m")
}

// More clients are stuck than a poller has workers.
func TestStuckClientsOnSocketsDelayNobodyElse(t *testing.T) {
	many := runtime.GOMAXPROCS(0) + 2
	for name := range readerCalls(nil) {
		t.Run(name, func(t *testing.T) {
			entered, release := make(chan struct{}, many), make(chan struct{})
			defer close(release)
			b := startWith(t, append(readerCalls(func(id string) {
				if strings.HasPrefix(id, "stuck") {
					entered <- struct{}{}
					<-release
				}
			})[name], shoal.WithListen("tcp://127.0.0.1:0"))...)
			for i := range many {
				conn := dialSocket(t, b)
				steps := everyStep(fmt.Sprint("stuck", i))
				// The PINGREQ makes the broker send the message before it reads the PUBACK.
				_, err := conn.Write(append(encoded(t, packets.V5, append(steps[:3:3], &packets.PingReq{})...),
					encoded(t, packets.V5, steps[3:]...)...))
				require.NoError(t, err)
				<-entered
			}
			requireServed(t, b)
		})
	}
	t.Run("store", func(t *testing.T) {
		store := stuckStore{memory.New(), stuck{make(chan struct{})}, "Commit", make(chan struct{})}
		defer close(store.release)
		b := start(t, shoal.WithStorage(store), shoal.WithListen("tcp://127.0.0.1:0"))
		var clients []*mqtttest.Client
		for i := range many {
			clients = append(clients, connectSocket(t, b, persistent(fmt.Sprint("stuck", i), true)))
		}
		close(store.now)
		for _, c := range clients { // the SUBACK waits for the store
			c.Send(everyStep("s")[1])
		}
		require.Eventually(t, func() bool { return b.Metrics().Subscriptions == many },
			10*time.Second, time.Millisecond)
		requireServed(t, b)
	})
}

// PUBACKs that are queued together keep their place among the other answers [MQTT-4.6.0-2].
func TestAnswersToOneWriteKeepTheirOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, start(t), "c")
		publish := func(qos packets.QoS, id uint16, topic string) packets.Packet {
			return &packets.Publish{TopicName: topic, QoS: qos, PacketID: id}
		}
		c.SendRaw(encoded(t, packets.V5, publish(1, 1, "t"), publish(1, 2, "t"), &packets.PingReq{},
			publish(1, 3, "t"), publish(1, 4, "$SYS/refused"), publish(1, 5, "t"), publish(2, 6, "t"),
			publish(1, 7, "t"), &packets.Unsubscribe{PacketID: 8, TopicFilters: []string{"t"}}))
		pubAcks := func(ids ...uint16) {
			for _, id := range ids {
				require.Equal(t, id, mqtttest.Expect[*packets.PubAck](c).PacketID)
			}
		}
		pubAcks(1, 2)
		c.Expect(packets.TypePingResp)
		pubAcks(3, 4, 5)
		c.Expect(packets.TypePubRec)
		pubAcks(7)
		c.Expect(packets.TypeUnsubAck)
	})
}

// The deadlines of sockets without a goroutine, in real time.
func TestSilentSocketsAreClosed(t *testing.T) {
	t.Parallel()
	b := start(t, shoal.WithListen("tcp://127.0.0.1:0"),
		shoal.WithLimits(shoal.Limits{ConnectTimeout: time.Second}))
	began := time.Now()
	mute, halfConnect := dialSocket(t, b), dialSocket(t, b)
	_, err := halfConnect.Write(encoded(t, packets.V5, everyStep("c")[0])[:5])
	require.NoError(t, err)
	idle := connectSocket(t, b, &packets.Connect{ClientID: "idle", KeepAlive: 1})
	half := connectSocket(t, b, &packets.Connect{ClientID: "half", KeepAlive: 1})
	half.SendRaw(encoded(t, packets.V5, everyStep("c")[2])[:5])
	stays := connectSocket(t, b, &packets.Connect{ClientID: "stays"})
	for _, conn := range []net.Conn{mute, halfConnect} {
		require.NoError(t, conn.SetReadDeadline(began.Add(20*time.Second)))
		_, err := conn.Read(make([]byte, 1))
		require.ErrorIs(t, err, io.EOF)
		require.GreaterOrEqual(t, time.Since(began), time.Second)
	}
	for _, c := range []*mqtttest.Client{idle, half} {
		c.ExpectDisconnect(packets.KeepAliveTimeout)
		require.GreaterOrEqual(t, time.Since(began), 1500*time.Millisecond)
	}
	stays.ExpectQuiet()
}

type turnListener struct{ net.Listener }

func (l turnListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &turnConn{Conn: c}, nil
}

// turnConn makes a poll.Conn of any connection, for virtual time.
type turnConn struct {
	net.Conn
	arrived []byte
	err     error // follows arrived
	// afterRead makes the next AwaitRead return at once, like that of a socket, since TLS may have
	// read more than its handshake.
	afterRead bool

	detached atomic.Bool // in the present turn

	mu       sync.Mutex
	deadline time.Time
}

var _ poll.Conn = (*turnConn)(nil)

func (c *turnConn) Serve(h poll.Handler) {
	go func() {
		for _ = c.AwaitRead(); h.Ready(); {
			c.detached.Store(false)
			_ = c.AwaitRead()
		}
	}()
}

func (c *turnConn) AwaitRead() error {
	if c.afterRead {
		c.afterRead = false
		return nil
	}
	return c.fill()
}

// fill waits until bytes have arrived or the stream has ended.
func (c *turnConn) fill() error {
	if len(c.arrived) > 0 || c.err != nil {
		return nil //nolint:nilerr // TryRead returns it
	}
	buf := make([]byte, 4096)
	n, err := c.Conn.Read(buf)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	c.arrived = buf[:n]
	c.err = err
	return nil
}

// Read starts with the bytes that have started the turn, as the handshake of TLS needs them.
func (c *turnConn) Read(b []byte) (int, error) {
	if err := c.fill(); err != nil {
		return 0, err
	}
	c.afterRead = true
	return c.TryRead(b)
}

func (c *turnConn) TryRead(b []byte) (int, error) {
	if len(c.arrived) == 0 {
		c.mu.Lock()
		_ = c.Conn.SetReadDeadline(time.Now().Add(time.Microsecond))
		c.mu.Unlock()
		_ = c.fill()
		c.mu.Lock()
		_ = c.Conn.SetReadDeadline(c.deadline)
		c.mu.Unlock()
	}
	n := copy(b, c.arrived)
	c.arrived = c.arrived[n:]
	if n > 0 {
		return n, nil
	}
	return 0, c.err
}

func (c *turnConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.deadline = t
	return c.Conn.SetReadDeadline(t)
}

func (*turnConn) TryWrite([]byte) (int, error) { return 0, nil }
func (c *turnConn) Detach()                    { c.detached.Store(true) }
func (*turnConn) Wake()                        {}
func (*turnConn) AwaitWrite() error            { return nil }
func (*turnConn) Later(h poll.Handler)         { go h.Ready() }
