package behaviourtest

import (
	"strconv"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

func takeover(c *context) {
	for i, v := range versions {
		old := c.connect(0, v, "c")
		fresh := c.connect(1+i, versions[(i+1)%3], "c")
		old.ExpectDisconnect(packets.SessionTakenOver)
		fresh.ExpectQuiet()
	}
}

// takeoverPrompt checks that the CONNACK arrives within 100 ms, whatever the old connection is
// doing.
func takeoverPrompt(c *context) {
	pub := c.v5(1, "pub")
	old, _ := c.with(0, persistent("c", true))
	old.Manual = true
	for i := range 6 {
		switch i % 3 {
		case 1:
			old.Subscribe(2, "t") // and leaves unacknowledged what it gets
			for range 100 {
				pub.Publish(2, "t", "m")
			}
		case 2: // does not read what it gets
			old.Subscribe(0, "u")
			for range 100 {
				pub.Publish(0, "u", long[:100_000])
			}
			pub.Quiesce()
		}
		began := time.Now()
		fresh := c.dial(i+1, packets.V5)
		fresh.Manual = true
		ack := fresh.Connect(persistent("c", false))
		require.Less(c, time.Since(began), 100*time.Millisecond)
		require.True(c, ack.SessionPresent)
		old.Close()
		old = fresh
	}
}

func takeoverInFlight(c *context) {
	old, _ := c.with(0, persistent("c", true))
	old.Manual = true
	old.Subscribe(2, "t")
	pub := c.v5(1, "pub")
	var ids []uint16
	for _, payload := range numbers(5) {
		pub.Publish(2, "t", payload)
		ids = append(ids, old.ExpectPublish("t", payload).PacketID)
	}
	fresh, ack := c.with(2, persistent("c", false))
	fresh.Manual = true
	require.True(c, ack.SessionPresent)
	old.ExpectDisconnect(packets.SessionTakenOver)
	for i, payload := range numbers(5) {
		p := fresh.ExpectPublish("t", payload)
		require.Equal(c, ids[i], p.PacketID)
		require.True(c, p.Dup)
	}
	pub.Publish(1, "t", "later")
	require.False(c, fresh.ExpectPublish("t", "later").Dup)
}

// receiver is the receiving side of a client with a persistent session. A QoS 2 message is new
// unless its packet identifier was received before and not released [MQTT-4.3.3-10].
type receiver struct {
	c          *context
	unreleased map[uint16]bool
}

// next returns the next message that is new. With QoS 1, it may be a repetition.
func (r *receiver) next(cl *mqtttest.Client) *packets.Publish {
	r.c.Helper()
	for {
		switch p := cl.Next().(type) {
		case *packets.Publish:
			if p.QoS == 1 {
				cl.Send(&packets.PubAck{PacketID: p.PacketID})
				return p
			}
			cl.Send(&packets.PubRec{PacketID: p.PacketID})
			if !r.unreleased[p.PacketID] {
				r.unreleased[p.PacketID] = true
				return p
			}
		case *packets.PubRel:
			delete(r.unreleased, p.PacketID)
			cl.Send(&packets.PubComp{PacketID: p.PacketID})
		default:
			r.c.Fatalf("unexpected %+v", p)
		}
	}
}

// takeoverFlow reconnects a subscriber repeatedly while a publisher continues.
func takeoverFlow(c *context) {
	const n = 400
	sub, _ := c.with(1, persistent("sub", true))
	sub.Subscribe(2, "t")
	pub := c.v5(0, "pub")
	var wg sync.WaitGroup
	wg.Go(func() {
		for i := range n {
			pub.Publish(packets.QoS(1+i%2), "t", strconv.Itoa(i))
		}
	})
	sub.Manual = true
	r := receiver{c: c, unreleased: make(map[uint16]bool)}
	seen := make(map[int]bool)
	last := -1
	for moves := 0; len(seen) < n; {
		for range 20 {
			p := r.next(sub)
			i, err := strconv.Atoi(string(p.Payload))
			require.NoError(c, err)
			if seen[i] {
				require.True(c, p.Dup, "%d came twice, the second time without DUP", i)
				require.EqualValues(c, 1, p.QoS, "QoS 2 message %d came twice", i)
				continue
			}
			require.Greater(c, i, last, "out of order")
			seen[i] = true
			last = i
			if len(seen) == n {
				break
			}
		}
		if moves < 10 {
			moves++
			var ack *packets.ConnAck
			// Messages that were being sent on the old connection are lost with it.
			sub, ack = c.with(moves, persistent("sub", false))
			require.True(c, ack.SessionPresent)
			sub.Manual = true
		}
	}
	wg.Wait()
}

func takeoverClean(c *context) {
	old, _ := c.with(0, persistent("c", true))
	old.Subscribe(1, "t")
	fresh, ack := c.with(1, persistent("c", true))
	require.False(c, ack.SessionPresent)
	old.ExpectDisconnect(packets.SessionTakenOver)
	pub := c.v5(2, "pub")
	c.code(packets.NoMatchingSubscribers, pub.Publish(1, "t", "m"))
	fresh.ExpectQuiet()
}

// takeoverRace connects the same client many times concurrently. Exactly one connection remains,
// and works.
func takeoverRace(c *context) {
	const n = 9
	var all []*mqtttest.Client
	for i := range n {
		cl := c.dial(i, packets.V5)
		cl.Timeout = 20 * time.Second
		all = append(all, cl)
	}
	for _, cl := range all {
		cl.Send(persistent("c", false))
	}
	left := 0
	refused := make(map[*mqtttest.Client]bool)
	for _, cl := range all {
		// In a cluster, a connection may be taken over before it was accepted.
		if ack := cl.Expect(packets.TypeConnAck).(*packets.ConnAck); ack.ReasonCode != packets.Success {
			c.code(packets.ServerBusy, ack.ReasonCode)
			refused[cl] = true
		}
	}
	for _, cl := range all {
		if refused[cl] || cl.TakenOver() {
			continue
		}
		left++
		cl.Subscribe(1, "t")
		pub := c.v5(0, "pub")
		pub.Publish(1, "t", "m")
		cl.ExpectPublish("t", "m")
	}
	require.Equal(c, 1, left)
}
