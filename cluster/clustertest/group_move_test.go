package clustertest_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// load is ten clients that publish to "t", each one message at a time.
type load struct {
	stop chan struct{}
	wg   sync.WaitGroup

	mu            sync.Mutex
	sent, refused int
	longest       time.Duration // until a message was acknowledged
}

func startLoad(t *testing.T, c *clustertest.Cluster, node int) *load {
	t.Helper()
	l := &load{stop: make(chan struct{})}
	for i := range 10 {
		pub := mqtt.Connect(t, c, node, fmt.Sprint("pub", i), mqtt.Clean)
		l.wg.Go(func() {
			for {
				select {
				case <-l.stop:
					return
				case <-time.After(5 * time.Millisecond):
				}
				began := time.Now()
				code := pub.Publish(1, "t", "m")
				l.mu.Lock()
				l.sent++
				if code.IsError() {
					l.refused++
				}
				l.longest = max(l.longest, time.Since(began))
				l.mu.Unlock()
			}
		})
	}
	return l
}

// TestConsumersMoveUnderLoad checks guarantees 4 and 7: the only consumer of a shared group
// connects to another node, or the node that has all consumers is drained. Meanwhile clients on a
// third node publish to the group. No CONNECT and no message takes long, and none is refused.
func TestConsumersMoveUnderLoad(t *testing.T) {
	if testing.Short() {
		t.Skip("slow with the race detector")
	}
	for name, consumers := range map[string]int{"reconnect": 1, "drain": 2} {
		t.Run(name, func(t *testing.T) {
			bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
				r := bubble.RolesOf(t, c)
				bubble.DelayAll(c, time.Millisecond)
				var members []*mqtttest.Client
				for i := range consumers {
					m := mqtt.Connect(t, c, r.Other, fmt.Sprint("consumer", i), mqtt.Expiry(600))
					m.Subscribe(1, "$share/g/t")
					members = append(members, m)
				}
				l := startLoad(t, c, r.Leader)
				time.Sleep(100 * time.Millisecond)
				if name == "drain" {
					go func() {
						_ = c.Node(r.Other).Broker().Drain(t.Context(), shoal.DrainOptions{})
					}()
				} else {
					members[0].Close()
				}
				var wg sync.WaitGroup
				for i, m := range members {
					wg.Go(func() { moveTo(t, c, r.Publisher, m, fmt.Sprint("consumer", i)) })
				}
				wg.Wait()
				time.Sleep(100 * time.Millisecond)
				close(l.stop)
				l.wg.Wait()
				require.Greater(t, l.sent, 100)
				require.Zero(t, l.refused)
				require.Less(t, l.longest, time.Second)
			})
		})
	}
}

// moveTo waits until the connection of a client ends. Then it connects the client to another node,
// which must be done within a second.
func moveTo(t *testing.T, c *clustertest.Cluster, node int, m *mqtttest.Client, id string) {
	t.Helper()
	var err error
	for err == nil {
		_, err = m.Read(mqtt.Timeout)
	}
	began := time.Now()
	again := mqtt.Dial(t, c, node)
	mqtt.SendConnect(again, id, mqtt.Expiry(600))
	require.Equal(t, packets.Success, mqtttest.Expect[*packets.ConnAck](again).ReasonCode)
	require.Less(t, time.Since(began), time.Second)
}

// Guarantees 4 and 7: a member of a shared group moves to another node. Its old node must not start
// to redeliver the messages of the group meanwhile, since the next owner would not get them.
func TestMemberMovesWithTheMessagesOfItsGroup(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		mover := mqtt.Connect(t, c, r.Publisher, "mover", mqtt.Expiry(600))
		mover.Subscribe(1, "$share/g/t")
		mover.Close()
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		full := mqtt.Connect(t, c, r.Publisher, "full", mqtt.Expiry(600))
		full.Subscribe(1, "$share/g/t")
		for range 2 {
			pub.Publish(1, "t", "fills the queue")
			full.NextPublish()
		}
		require.Equal(t, packets.Success, pub.Publish(1, "t", "kept"))

		elsewhere := mqtt.Connect(t, c, r.Leader, "elsewhere", mqtt.Clean)
		bubble.Delay(c, r.Publisher, r.Other) // while the old node waits for this one, it gets more
		time.AfterFunc(bubble.Slow*3/4, func() { pub.Publish(1, "t", "for whoever has room") })
		mover = mqtt.Connect(t, c, r.Leader, "mover", mqtt.Expiry(600))
		for range 2 {
			elsewhere.Publish(1, "t", "later")
		}
		time.Sleep(6 * time.Second) // longer than a node tries to redeliver a message
		for string(mover.Receive().Payload) != "kept" {
			continue
		}
	}, clustertest.WithBroker(func(int) []shoal.Option {
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithLimits(shoal.Limits{
			QueuedMessages: 2, WhenFull: shoal.QueueDropNewest,
		})}
	}))
}

// Guarantees 4 and 7: the only member of a shared group connects to another node, and then to yet
// another one before the cluster has committed the first move. It gets all messages of the group.
func TestMemberMovesAgainBeforeItHasMoved(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		const messages = 40
		r := bubble.RolesOf(t, c)
		member := mqtt.Connect(t, c, r.Publisher, "member", mqtt.Expiry(600))
		member.Subscribe(1, "$share/g/t")
		member.Close()
		pub := mqtt.Connect(t, c, r.Other, "pub", mqtt.Clean)
		time.Sleep(200 * time.Millisecond)
		c.Network().SetDelay(c.Node(r.Other).Name, c.Node(r.Leader).Name, 100*time.Millisecond)
		go mqtt.SendConnect(mqtt.Dial(t, c, r.Other), "member", mqtt.Expiry(600))
		var wg sync.WaitGroup
		wg.Go(func() {
			for _, p := range mqtt.Numbered(messages) {
				require.Equal(t, packets.Success, pub.Publish(1, "t", p))
				time.Sleep(20 * time.Millisecond)
			}
		})
		time.Sleep(700 * time.Millisecond) // the first move has just been proposed
		for code := packets.ServerBusy; code.IsError(); {
			member = mqtt.Dial(t, c, r.Leader)
			mqtt.SendConnect(member, "member", mqtt.Expiry(600))
			code = mqtttest.Expect[*packets.ConnAck](member).ReasonCode
		}
		for got := make(map[string]bool); len(got) < messages; {
			got[string(member.Receive().Payload)] = true
		}
		wg.Wait()
	})
}

// TestGroupOfRoamingClients checks guarantee 7: the members of a shared group, and those who
// publish to it with QoS 2, connect to one node after another. The group gets each message once.
func TestGroupOfRoamingClients(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	life := roaming{
		delay: 3 * time.Millisecond, stay: time.Second, messages: longtest.Or(t, 50, 250),
		breaks: 20,
	}
	life.run(t, func(*clustertest.Cluster) {})
}

// TestGroupOfRoamingClientsWhileNodesStop checks guarantees 7 and 10: it is
// TestGroupOfRoamingClients while one node after another is stopped and started again.
func TestGroupOfRoamingClientsWhileNodesStop(t *testing.T) {
	longtest.Only(t, "a long load")
	life := roaming{
		delay: 15 * time.Millisecond, stay: 300 * time.Millisecond, messages: 60, breaks: 8,
	}
	life.run(t, func(c *clustertest.Cluster) {
		for i := range c.Nodes() {
			time.Sleep(300 * time.Millisecond)
			c.Stop(i)
			time.Sleep(300 * time.Millisecond)
			c.Restart(i)
		}
	})
}

// roaming says how the clients live.
type roaming struct {
	delay    time.Duration // between the nodes
	stay     time.Duration // the longest time for which a member stays connected
	messages int           // of each publisher
	breaks   int           // the connection ends during one of so many steps of an exchange
}

// run checks that a group gets each message once. Meanwhile it calls fn.
func (l roaming) run(t *testing.T, fn func(c *clustertest.Cluster)) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow with the race detector")
	}
	for seed := range uint64(1) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			bubble.In(t, func(t *testing.T, c *clustertest.Cluster) {
				bubble.DelayAll(c, l.delay)
				over := make(chan struct{})
				var members, publishers sync.WaitGroup
				var got [3][]string
				for i := range got {
					m := l.roam(t, c, fmt.Sprint("member", i), seed)
					m.Subscribe(2, "$share/g/t")
					members.Go(func() { got[i] = m.consume(over) })
				}
				var want []string
				for i := range 6 {
					p := l.roam(t, c, fmt.Sprint("publisher", i), seed)
					publishers.Go(func() { p.publish(i) })
					for n := range l.messages {
						want = append(want, fmt.Sprint(i, "/", n))
					}
				}
				fn(c)
				publishers.Wait()
				time.Sleep(3 * time.Second)
				close(over)
				members.Wait()
				require.ElementsMatch(t, want, slices.Concat(got[:]...))
			}, clustertest.WithSeed(seed+1))
		})
	}
}

// roamer is a client with a persistent session that connects to any node.
type roamer struct {
	*mqtttest.Client
	t    *testing.T
	life roaming
	c    *clustertest.Cluster
	rnd  *rand.Rand
	id   string
}

func (l roaming) roam(t *testing.T, c *clustertest.Cluster, id string, seed uint64) *roamer {
	t.Helper()
	r := &roamer{
		t: t, life: l, c: c, id: id,
		rnd: rand.New(rand.NewPCG(seed, uint64(id[0])<<8+uint64(id[len(id)-1]))),
	}
	r.connect()
	return r
}

// connect tries one node after another until the client is accepted.
func (r *roamer) connect() {
	connect := packets.Connect{ProtocolVersion: packets.V5, ClientID: r.id}
	mqtt.Expiry(3600)(&connect)
	for ; ; time.Sleep(50 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		conn, err := r.c.DialContext(ctx, r.rnd.IntN(3))
		cancel()
		if err != nil {
			continue
		}
		r.Client = mqtt.Over(r.t, conn)
		if r.try(&connect) == nil {
			p, err := r.Read(time.Minute)
			if ack, ok := p.(*packets.ConnAck); err == nil && ok && !ack.ReasonCode.IsError() {
				return
			}
		}
		r.Close()
	}
}

// try is Send for a connection that may be over.
func (r *roamer) try(p packets.Packet) error {
	b, err := packets.Append(nil, p, packets.V5)
	require.NoError(r.T, err)
	_, err = r.Conn.Write(b)
	return err
}

// consume receives messages until over is closed, and then those that are left. It returns their
// payloads.
func (r *roamer) consume(over <-chan struct{}) (payloads []string) {
	held := make(map[uint16]bool)
	for last := false; ; r.connect() {
		until := time.Now().Add(r.life.stay/10 + time.Duration(r.rnd.Int64N(int64(r.life.stay*9/10))))
		select {
		case <-over:
			last = true
			until = time.Now().Add(5 * time.Second)
		default:
		}
		for {
			p, err := r.Read(time.Until(until))
			if err != nil {
				break
			}
			switch p := p.(type) {
			case *packets.Publish:
				if !held[p.PacketID] {
					held[p.PacketID] = true
					payloads = append(payloads, string(p.Payload))
				}
				_ = r.try(&packets.PubRec{PacketID: p.PacketID})
			case *packets.PubRel:
				delete(held, p.PacketID)
				_ = r.try(&packets.PubComp{PacketID: p.PacketID})
			}
		}
		r.Close()
		if last {
			return payloads
		}
	}
}

// publish publishes messages with QoS 2, one after another. Sometimes the connection ends
// meanwhile. Then the client connects to another node, and continues there.
func (r *roamer) publish(publisher int) {
	for n := range r.life.messages {
		time.Sleep(time.Duration(r.rnd.IntN(40)) * time.Millisecond)
		id := uint16(n%5 + 1)
		p := &packets.Publish{
			TopicName: "t", QoS: 2, PacketID: id, Payload: fmt.Append(nil, publisher, "/", n),
		}
		for r.exchange(p, packets.TypePubRec) != nil {
			p.Dup = true
		}
		for r.exchange(&packets.PubRel{PacketID: id}, packets.TypePubComp) != nil {
		}
	}
	r.Close()
}

// exchange sends a packet and waits for its answer. If the connection ends first, it connects the
// client again, and returns an error.
func (r *roamer) exchange(p packets.Packet, answer packets.Type) error {
	if r.rnd.IntN(r.life.breaks) == 0 {
		conn := r.Conn
		time.AfterFunc(time.Duration(r.rnd.IntN(8))*time.Millisecond, func() { _ = conn.Close() })
	}
	err := r.try(p)
	for err == nil {
		var got packets.Packet
		got, err = r.Read(time.Minute)
		if err == nil && got.Type() == answer {
			return nil
		}
	}
	r.Close()
	r.connect()
	return err
}

// TestStopGivesGroupMessagesOnce checks guarantees 7 and 10: a node is stopped. A member of a
// shared group was connected there, and has QoS 2 messages that were never sent to it. Another
// member gets them, and so the first one must not get them when it connects to another node.
func TestStopGivesGroupMessagesOnce(t *testing.T) {
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) {
		r := bubble.RolesOf(t, c)
		first := mqtt.Connect(t, c, r.Publisher, "first", mqtt.Expiry(3600),
			func(p *packets.Connect) { p.Properties.ReceiveMaximum = packets.Some(uint16(1)) })
		first.Subscribe(2, "$share/g/t")
		second := mqtt.Connect(t, c, r.Other, "second", mqtt.Expiry(3600))
		second.Subscribe(2, "$share/g/t")
		pub := mqtt.Connect(t, c, r.Publisher, "pub", mqtt.Clean)
		want := mqtt.Numbered(20)
		for _, payload := range want { // all are for the first member, which is on the same node
			require.Equal(t, packets.Success, pub.Publish(2, "t", payload))
		}
		bubble.DelayAll(c, 100*time.Millisecond)
		c.Stop(r.Publisher)
		first.Close()
		first = mqtt.Connect(t, c, r.Leader, "first", mqtt.Expiry(3600))
		require.ElementsMatch(t, want, append(completed(first), completed(second)...))
	})
}

// completed receives and completes QoS 2 messages until there are no more, and returns their
// payloads.
func completed(m *mqtttest.Client) (payloads []string) {
	for {
		p, err := m.Read(2 * time.Second)
		if err != nil {
			return payloads
		}
		switch p := p.(type) {
		case *packets.Publish:
			payloads = append(payloads, string(p.Payload))
			m.Send(&packets.PubRec{PacketID: p.PacketID})
		case *packets.PubRel:
			m.Send(&packets.PubComp{PacketID: p.PacketID})
		}
	}
}
