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

	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/mqtt"
	"github.com/shoalmq/shoal/internal/longtest"
	"github.com/shoalmq/shoal/packets"
)

// TestGroupOfRoamingClients checks guarantee 7: the members of a shared group, and those who
// publish to it with QoS 2, connect to one node after another. The group gets each message once.
func TestGroupOfRoamingClients(t *testing.T) {
	life := roaming{
		delay: 3 * time.Millisecond, stay: time.Second, messages: longtest.Or(t, 50, 250),
		breaks: 20,
	}
	life.run(t, func(*clustertest.Cluster) {})
}

// TestGroupOfRoamingClientsWhileNodesStop checks guarantees 7 and 10: it is
// TestGroupOfRoamingClients while one node after another is stopped and started again.
func TestGroupOfRoamingClientsWhileNodesStop(t *testing.T) {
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
	*mqtt.Client
	life roaming
	c    *clustertest.Cluster
	rnd  *rand.Rand
	id   string
}

func (l roaming) roam(t *testing.T, c *clustertest.Cluster, id string, seed uint64) *roamer {
	t.Helper()
	r := &roamer{
		Client: &mqtt.Client{T: t, Version: packets.V5}, life: l, c: c, id: id,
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
		r.Conn = conn
		if r.try(&connect) == nil {
			p, err := r.Read(time.Minute)
			if ack, ok := p.(*packets.ConnAck); err == nil && ok && !ack.ReasonCode.IsError() {
				return
			}
		}
		r.Drop()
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
			last, until = true, time.Now().Add(5*time.Second)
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
		r.Drop()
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
	r.Drop()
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
		if got, err = r.Read(time.Minute); err == nil && got.Type() == answer {
			return nil
		}
	}
	r.Drop()
	r.connect()
	return err
}
