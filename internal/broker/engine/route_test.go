package engine

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// A client ends one of two overlapping subscriptions while a message is being routed that matches
// both. It must get the message once [MQTT-3.3.4-2].
func TestUnsubscribeWhileAMessageIsRouted(t *testing.T) {
	b := New(Config{})
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { _ = b.Shutdown(context.WithoutCancel(t.Context())) })
	s := b.newSession("s")
	for _, f := range []string{"a/+", "a/b"} {
		sub, err := b.parseSubscription("", &packets.Subscription{TopicFilter: f, QoS: 2}, nil)
		require.NoError(t, err)
		sub.s = s
		_, err = s.subscribe(sub, decision{})
		require.NoError(t, err)
	}
	batch := b.batchFor(&Message{TopicName: "a/b", QoS: 2}, "")
	batch.match() // as in route
	s.unsubscribe("a/+")
	b.routeLocal(batch, b.cluster == nil)
	batch.releaseMessage()
	require.Equal(t, 1, s.queue.Len())
}

// A member of a shared group disconnects while it is chosen for a message. Its session takes the
// message, which must then go to another member that is connected.
func TestMemberLeavesWhileItIsChosen(t *testing.T) {
	synctest.Test(t, testMemberLeavesWhileItIsChosen)
}

func testMemberLeavesWhileItIsChosen(t *testing.T) {
	b := New(Config{})
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { _ = b.Shutdown(context.WithoutCancel(t.Context())) })
	online := func(s *Session, is bool) {
		s.lock()
		defer s.unlock()
		s.setOnline(is)
	}
	const name = "$share/g/t"
	for range 2 {
		sub, err := b.parseSubscription("", &packets.Subscription{TopicFilter: name, QoS: 1}, nil)
		require.NoError(t, err)
		sub.s = b.newSession("s")
		sub.s.expiry = NeverExpires
		_, err = sub.s.subscribe(sub, decision{})
		require.NoError(t, err)
		online(sub.s, true)
	}
	synctest.Wait() // wakeGroups has seen the new members, and will not redeliver the message
	batch := b.batchFor(&Message{TopicName: "t", QoS: 1}, "")
	first := b.groups.Get(name).pick("") // as in DeliverShared
	online(first.s, false)               // as in detach
	first.s.redeliverGroups()            // as in detach
	taken := b.deliverMember(batch, first, b.groups.Get(name))
	batch.releaseMessage()
	require.True(t, taken)
	require.Zero(t, first.s.queue.Len())
}

// TestDurabilityTravels checks that a forwarded message has the same durability on the other node,
// even when it is sent again after a loss.
func TestDurabilityTravels(t *testing.T) {
	for d := ack.DurabilityDefault; d <= ack.DurabilityFsync; d++ {
		p := packets.Publish{TopicName: "t", QoS: 1, Payload: []byte("x")}
		r := &Routed{packet: &p, durability: d}
		var f Forwarded
		f.Read(codec.NewReader(AppendForward(nil, r, nil)), 0)
		require.Equal(t, d, f.durability)
		require.Equal(t, p.Payload, f.Packet.Payload)
		m := r.Message()
		require.Equal(t, byte(d), m.Durability())
		for _, flags := range []core.Message{{QoS: 2, Retain: true, Expires: 1}, {}} {
			flags.SetDurability(byte(d))
			got := record.ReadMessage(codec.NewReader(record.AppendMessage(nil, &flags)))
			flags.Payload = got.Payload
			require.Equal(t, &flags, got)
		}
		var again Routed
		again.beginAgain(&p, m, 0)
		require.Equal(t, d, again.Durability())
	}
}
