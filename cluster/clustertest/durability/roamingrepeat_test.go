package durability_test

import (
	"fmt"
	"math/rand/v2"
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

// roamer is a subscriber with a persistent session that connects to any node.
type roamer struct {
	id string
	// got has the packet identifiers with which the message came. A session gives each entry
	// another one, and the same one again if it repeats the entry.
	got map[uint16]bool
}

// roamersOn returns subscribers of the topic "t" that have left a node.
func roamersOn(t *testing.T, c *clustertest.Cluster, node, n int) []*roamer {
	t.Helper()
	roamers := make([]*roamer, n)
	for i := range roamers {
		roamers[i] = &roamer{fmt.Sprint("sub", i), make(map[uint16]bool)}
		sub := mqtt.Connect(t, c, node, roamers[i].id, mqtt.Expiry(600))
		sub.Subscribe(2, "t")
		sub.Leave()
	}
	return roamers
}

// visit connects to a node, and answers what comes until the connection is quiet for a time.
func (r *roamer) visit(t *testing.T, c *clustertest.Cluster, node int, quiet time.Duration) {
	t.Helper()
	cl := mqtt.Dial(t, c, node)
	defer cl.Drop()
	cl.SendConnect(r.id, mqtt.Expiry(600))
	for limit := mqtt.Patience; ; limit = quiet {
		p, err := cl.Read(limit)
		if err != nil {
			return
		}
		var answer packets.Packet
		switch p := p.(type) {
		case *packets.Publish:
			r.got[p.PacketID] = true
			answer = &packets.PubRec{PacketID: p.PacketID}
		case *packets.PubRel:
			answer = &packets.PubComp{PacketID: p.PacketID}
		default:
			continue
		}
		b, _ := packets.Append(nil, answer, cl.Version)
		_, _ = cl.Conn.Write(b) // if the connection has ended, the next one gets the packet again
	}
}

// Guarantees 4 and 5: one node cannot reach the shared store, so a publisher repeats its message
// several times, while the subscribers move from node to node. Then a node stops, and the publisher
// repeats the message once more. Each subscriber gets it once [MQTT-4.3.3-10].
func TestRepetitionsWhileSessionsRoam(t *testing.T) {
	for seed := range longtest.Or[uint64](t, 2, 8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withStore(t, func(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage) {
				roamWhileRepeating(t, c, s, seed)
			})
		})
	}
}

func roamWhileRepeating(t *testing.T, c *clustertest.Cluster, s *clustertest.SharedStorage,
	seed uint64,
) {
	t.Helper()
	rng := rand.New(rand.NewPCG(seed, 0))
	roamers := roamersOn(t, c, 0, 7)
	pub := mqtt.Connect(t, c, 1, "pub", mqtt.Expiry(600))
	s.Hold(c.Node(0).Name)
	defer s.Resume()
	x := begin(pub, "pub", "t")
	pub.Closed()
	bubble.DelayAll(c, time.Duration(1+rng.IntN(3))*time.Millisecond)
	var wg sync.WaitGroup
	for i, r := range roamers[1:] { // the first one stays, so that the message is refused
		rng := rand.New(rand.NewPCG(seed, uint64(i+1)))
		wg.Go(func() {
			for range 5 {
				time.Sleep(time.Duration(rng.IntN(100)) * time.Millisecond)
				r.visit(t, c, rng.IntN(3), 50*time.Millisecond)
			}
		})
	}
	for range 1 + rng.IntN(6) {
		time.Sleep(time.Duration(rng.IntN(60)) * time.Millisecond)
		x.again(t, c, 1+rng.IntN(2), false).Closed()
	}
	wg.Wait()
	s.Resume()
	time.Sleep(2 * time.Second)
	for _, r := range roamers {
		r.visit(t, c, rng.IntN(3), 50*time.Millisecond)
	}
	lost := rng.IntN(3)
	c.Stop(lost)
	time.Sleep(time.Second)
	left := func() int { return (lost + 1 + rng.IntN(2)) % 3 }
	x.again(t, c, left(), true)
	for _, r := range roamers {
		r.visit(t, c, left(), time.Second)
		require.Len(t, r.got, 1, r.id)
	}
}
