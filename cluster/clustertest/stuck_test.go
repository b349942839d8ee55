package clustertest_test

import (
	"context"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
)

// stuckCode has all methods that an application can give to a broker. The method with the name in
// at blocks for the client "stuck" until released is closed.
type stuckCode struct {
	at       string
	released chan struct{}
}

func (s *stuckCode) in(method, clientID string) {
	if method == s.at && clientID == "stuck" {
		<-s.released
	}
}

func (s *stuckCode) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	s.in("Authenticate", c.ClientID)
	return &shoal.Principal{}, nil
}

func (s *stuckCode) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	s.in("Authorize", r.ClientID)
	return nil
}

func (s *stuckCode) InterceptConnect(_ context.Context, e *shoal.ConnectEvent) error {
	s.in("InterceptConnect", e.Client.ClientID)
	return nil
}

func (s *stuckCode) InterceptSubscribe(_ context.Context, e *shoal.SubscribeEvent) error {
	s.in("InterceptSubscribe", e.Client.ClientID)
	return nil
}

func (s *stuckCode) InterceptPublish(_ context.Context, e *shoal.PublishEvent) error {
	s.in("InterceptPublish", e.Client.ClientID)
	return nil
}

func (s *stuckCode) InterceptDeliver(_ context.Context, e *shoal.DeliverEvent) error {
	s.in("InterceptDeliver", e.ClientID)
	return nil
}

func (s *stuckCode) InterceptWill(_ context.Context, e *shoal.PublishEvent) error {
	s.in("InterceptWill", e.Client.ClientID)
	return nil
}

func (s *stuckCode) Connected(e shoal.ConnectedEvent) { s.in("Connected", e.Client.ClientID) }

func (s *stuckCode) Disconnected(e shoal.DisconnectedEvent) {
	s.in("Disconnected", e.Client.ClientID)
}
func (s *stuckCode) Subscribed(e shoal.SubscribedEvent)     { s.in("Subscribed", e.ClientID) }
func (s *stuckCode) Unsubscribed(e shoal.UnsubscribedEvent) { s.in("Unsubscribed", e.ClientID) }
func (s *stuckCode) Published(e shoal.PublishedEvent)       { s.in("Published", e.ClientID) }
func (s *stuckCode) SessionEnded(clientID string)           { s.in("SessionEnded", clientID) }
func (s *stuckCode) MessageDropped(e shoal.DroppedEvent)    { s.in("MessageDropped", e.ClientID) }

// TestNobodyInAClusterWaitsForWhatIsStuck blocks in each hook, in the Authenticator and in the
// Authorizer of one node for one client. It checks that the sessions of other clients can move to
// and from that node, and get all messages.
func TestNobodyInAClusterWaitsForWhatIsStuck(t *testing.T) {
	for _, method := range []string{
		"Authenticate", "Authorize", "InterceptConnect", "InterceptSubscribe", "InterceptPublish",
		"InterceptDeliver", "InterceptWill", "Connected", "Disconnected", "Subscribed",
		"Unsubscribed", "Published", "SessionEnded", "MessageDropped",
	} {
		t.Run(method, func(t *testing.T) {
			s := &stuckCode{at: method}
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				s.released = make(chan struct{})
				defer close(s.released)
				runIntoWhatIsStuck(t, c)
				othersGoOn(t, c)
			}, clustertest.WithBroker(func(i int) []shoal.Option {
				if i > 0 {
					return []shoal.Option{shoal.WithAnonymous()}
				}
				return []shoal.Option{shoal.WithAuthenticator(s), shoal.WithHook(s)}
			}))
		})
	}
}

// runIntoWhatIsStuck lets a client at the first node do everything for which there is a hook.
func runIntoWhatIsStuck(t *testing.T, c *clustertest.Cluster) {
	runInto(t, c, mqtt.Dial(t, c, 0))
}

func runInto(t *testing.T, c *clustertest.Cluster, cl *mqtttest.Client) {
	mqtt.SendConnect(cl, "stuck", mqtt.Clean, mqtt.Will("will", "", 1, 0), func(p *packets.Connect) {
		p.Properties.MaximumPacketSize = packets.Some(uint32(100))
	})
	cl.Send(&packets.Subscribe{PacketID: 1, Subscriptions: []packets.Subscription{
		{TopicFilter: "t", QoS: 1}, {TopicFilter: "u", QoS: 1},
	}})
	cl.Send(&packets.Publish{TopicName: "t", QoS: 1, PacketID: 2})
	cl.Send(&packets.Publish{TopicName: "t", QoS: 1, PacketID: 3, Payload: make([]byte, 100)})
	cl.Send(&packets.Unsubscribe{PacketID: 4, TopicFilters: []string{"u"}})
	if s := mqtt.Connect(t, c, 1, "witness", mqtt.Clean); s != nil {
		s.Publish(1, "t", "from elsewhere")
	}
	time.Sleep(time.Second)
	cl.Send(&packets.Disconnect{ReasonCode: packets.DisconnectWithWillMessage})
	time.Sleep(time.Second)
}

func othersGoOn(t *testing.T, c *clustertest.Cluster) {
	began := time.Now()
	pubs := []*mqtttest.Client{
		mqtt.Connect(t, c, 0, "p0", mqtt.Clean), mqtt.Connect(t, c, 1, "p1", mqtt.Clean),
		mqtt.Connect(t, c, 2, "p2", mqtt.Clean),
	}
	sub := mqtt.Connect(t, c, 2, "roams", mqtt.Expiry(600))
	sub.Subscribe(1, "t")
	for _, node := range []int{0, 1, 2, 0} {
		for _, p := range pubs {
			p.Publish(1, "t", "m")
		}
		sub.Close()
		sub = mqtt.Connect(t, c, node, "roams", mqtt.Expiry(600))
		require.True(t, sub.Ack.SessionPresent)
		for range pubs {
			require.Equal(t, "t", sub.Receive().TopicName)
		}
	}
	require.Less(t, time.Since(began), 3*time.Second)
}

// publisher is a DeliverInterceptor that publishes a message for each one that is delivered.
type publisher struct{ b func() *shoal.Broker }

func (p publisher) InterceptDeliver(ctx context.Context, e *shoal.DeliverEvent) error {
	if e.Message.TopicName == "t" {
		return p.b().Publish(ctx, shoal.Message{TopicName: "echo", QoS: 1})
	}
	return nil
}

// TestADeliverInterceptorMayPublish checks that a DeliverInterceptor may publish a message and wait
// for its acceptance, even while sessions move and while those of a failed node fail over.
func TestADeliverInterceptorMayPublish(t *testing.T) {
	var c *clustertest.Cluster
	bubble.In(t, func(t *testing.T, cl *clustertest.Cluster) {
		c = cl
		pub := mqtt.Connect(t, c, 0, "pub", mqtt.Clean)
		subs := make(map[string]*mqtttest.Client)
		for _, id := range []string{"a", "b", "c", "d"} {
			subs[id] = mqtt.Connect(t, c, 2, id, mqtt.Expiry(600))
			subs[id].Subscribe(1, "t", "echo")
		}
		pub.Publish(1, "t", "m")
		time.Sleep(time.Second)
		for _, sub := range subs {
			sub.Close()
		}
		c.Kill(2)
		for range 5 {
			pub.Publish(1, "t", "m")
		}
		began := time.Now()
		for id := range subs {
			sub := mqtt.Connect(t, c, 1, id, mqtt.Expiry(600))
			require.True(t, sub.Ack.SessionPresent)
			for n := 0; n < 5; {
				if sub.Receive().TopicName == "t" {
					n++
				}
			}
		}
		require.Less(t, time.Since(began), 20*time.Second)
	}, clustertest.WithBroker(func(i int) []shoal.Option {
		return []shoal.Option{
			shoal.WithAnonymous(), shoal.WithHook(publisher{func() *shoal.Broker {
				return c.Node(i).Broker()
			}}),
		}
	}))
}

// stuckConn is a connection of which one method blocks until released is closed.
type stuckConn struct {
	net.Conn
	at       string
	released chan struct{}
}

func (c *stuckConn) in(method string) {
	if method == c.at {
		<-c.released
	}
}

func (c *stuckConn) RemoteAddr() net.Addr        { c.in("RemoteAddr"); return c.Conn.RemoteAddr() }
func (c *stuckConn) LocalAddr() net.Addr         { c.in("LocalAddr"); return c.Conn.LocalAddr() }
func (c *stuckConn) Close() error                { c.in("Close"); return c.Conn.Close() }
func (c *stuckConn) Read(b []byte) (int, error)  { c.in("Read"); return c.Conn.Read(b) }
func (c *stuckConn) Write(b []byte) (int, error) { c.in("Write"); return c.Conn.Write(b) }

func (c *stuckConn) SetDeadline(t time.Time) error {
	c.in("SetDeadline")
	return c.Conn.SetDeadline(t)
}

func (c *stuckConn) SetReadDeadline(t time.Time) error {
	c.in("SetReadDeadline")
	return c.Conn.SetReadDeadline(t)
}

func (c *stuckConn) SetWriteDeadline(t time.Time) error {
	c.in("SetWriteDeadline")
	return c.Conn.SetWriteDeadline(t)
}

// TestNobodyInAClusterWaitsForAStuckConnection blocks in each method of a client's connection to
// one node. Other clients are not affected, and the client itself can connect again to any node.
func TestNobodyInAClusterWaitsForAStuckConnection(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	for _, method := range []string{
		"Read", "Write", "Close", "RemoteAddr", "LocalAddr", "SetDeadline", "SetReadDeadline",
		"SetWriteDeadline",
	} {
		t.Run(method, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				released := make(chan struct{})
				defer close(released)
				mine, brokers := wire.Pipe("stuck")
				defer func() { _ = mine.Close() }()
				require.NoError(t, c.Node(0).Broker().ServeConn(&stuckConn{brokers, method, released}))
				runInto(t, c, mqtt.Over(t, mine))
				othersGoOn(t, c)
				for _, node := range []int{1, 0, 2} {
					began := time.Now()
					mqtt.Connect(t, c, node, "stuck", mqtt.Expiry(600)).Close()
					require.Less(t, time.Since(began), 3*time.Second, "to node %d", node)
				}
			})
		})
	}
}

// stuckStore is the Storage of one node. One of its methods blocks, whatever its context, from the
// time when now is closed until released is closed.
type stuckStore struct {
	shoal.FencedStorage
	at            string
	now, released chan struct{}
}

func (s *stuckStore) in(method string) {
	select {
	case <-s.now:
		if method == s.at {
			<-s.released
		}
	default:
	}
}

func (s *stuckStore) Commit(ctx context.Context, ops []shoal.Op) error {
	s.in("Commit")
	return s.FencedStorage.Commit(ctx, ops)
}

func (s *stuckStore) CommitFenced(ctx context.Context, ops []shoal.Op,
	fences map[string]shoal.Fence,
) ([]string, error) {
	s.in("CommitFenced")
	return s.FencedStorage.CommitFenced(ctx, ops, fences)
}

func (s *stuckStore) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	s.in("Scan")
	return s.FencedStorage.Scan(ctx, space, from, fn)
}

func (s *stuckStore) Spaces(ctx context.Context, prefix string, fn func(string) error) error {
	s.in("Spaces")
	return s.FencedStorage.Spaces(ctx, prefix, fn)
}

func (s *stuckStore) Close() error {
	s.in("Close")
	return s.FencedStorage.Close()
}

// TestNobodyInAClusterWaitsForAStuckStore blocks in each method of one node's Storage. The clients
// of other nodes are not affected, and the shutdown of the node ends with its context.
func TestNobodyInAClusterWaitsForAStuckStore(t *testing.T) {
	for _, method := range []string{"Commit", "CommitFenced", "Scan", "Spaces", "Close"} {
		t.Run(method, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				shared := clustertest.NewSharedStorage()
				now, released := make(chan struct{}), make(chan struct{})
				c := clustertest.New(t, 3, clustertest.WithBroker(func(i int) []shoal.Option {
					store := shared.Storage(fmt.Sprint(i))
					if i == 0 {
						store = &stuckStore{store, method, now, released}
					}
					return []shoal.Option{shoal.WithAnonymous(), shoal.WithStorage(store)}
				}))
				defer close(released)
				mqtt.Connect(t, c, 0, "kept", mqtt.Expiry(600)).Subscribe(1, "kept")
				close(now)
				began := time.Now()
				one := mqtt.Connect(t, c, 1, "one", mqtt.Expiry(600))
				one.Subscribe(1, "t")
				two := mqtt.Connect(t, c, 2, "two", mqtt.Clean)
				for range 3 {
					two.Publish(1, "t", "m")
					require.Equal(t, "t", one.Receive().TopicName)
				}
				one.Close()
				one = mqtt.Connect(t, c, 2, "one", mqtt.Expiry(600))
				require.True(t, one.Ack.SessionPresent)
				require.Less(t, time.Since(began), time.Second)

				here := mqtt.Connect(t, c, 0, "here", mqtt.Clean)
				here.Subscribe(1, "t")
				two.Publish(1, "t", "m")
				require.Equal(t, "t", here.Receive().TopicName)
				require.Less(t, time.Since(began), 2*time.Second)

				// A session can leave the node only when the store responds. The client gets a
				// response in any case.
				began = time.Now()
				cl := mqtt.Dial(t, c, 1)
				mqtt.SendConnect(cl, "kept", mqtt.Expiry(600))
				mqtttest.Expect[*packets.ConnAck](cl)
				require.Less(t, time.Since(began), 10*time.Second)

				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				began = time.Now()
				_ = c.Node(0).Broker().Shutdown(ctx)
				require.Less(t, time.Since(began), 7*time.Second)
			})
		})
	}
}
