package node

import (
	"errors"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// TestDurabilityOf checks that the most specific setting applies.
func TestDurabilityOf(t *testing.T) {
	const m, q, f = ack.DurabilityMemory, ack.DurabilityQuorum, ack.DurabilityFsync
	all := ack.Durabilities{
		Broker:    m,
		Listeners: map[string]ack.Durability{"quorum": q, "default": ack.DurabilityDefault},
		Topics: map[string]ack.Durability{
			"a": f, "a/b": m, "a/b/c": q, "x/y": f,
			"a/d": ack.DurabilityDefault, "/": f,
		},
	}
	for _, tc := range []struct {
		d               ack.Durabilities
		listener, topic string
		want            ack.Durability
	}{
		{ack.Durabilities{}, "any", "t", q},
		{ack.Durabilities{Broker: f}, "any", "t", f},
		{all, "", "t", m},
		{all, "unnamed", "t", m},
		{all, "default", "t", m},
		{all, "quorum", "t", q},
		{all, "quorum", "a", f},
		{all, "quorum", "a/", f},
		{all, "quorum", "a/x/y/z", f},
		{all, "quorum", "ab", q},
		{all, "quorum", "a/b", m},
		{all, "quorum", "a/bc", f},
		{all, "quorum", "a/b/x", m},
		{all, "quorum", "a/b/c/d", q},
		{all, "quorum", "a/d/e", f},
		{all, "quorum", "x", q},
		{all, "quorum", "x/y", f},
		{all, "quorum", "/", f},
		{all, "quorum", "/a", q},
	} {
		require.Equal(t, tc.want, tc.d.ForTopic(tc.topic, tc.d.ForListener(tc.listener)),
			"listener %q, topic %q", tc.listener, tc.topic)
	}
}

// proposals is a cluster that records what is proposed, and whether it must be on disk.
type proposals struct {
	idle
	made *[]proposed
}

type proposed struct {
	cmd    []byte
	stable bool
	done   func(any, error)
}

func (p proposals) ProposeAsync(cmd []byte, done func(any, error)) {
	*p.made = append(*p.made, proposed{cmd, false, done})
}

func (p proposals) ProposeStable(cmd []byte, done func(any, error)) {
	*p.made = append(*p.made, proposed{cmd, true, done})
}

// TestReplicationWaitsForDisks checks that a change with the durability fsync waits until it and
// all earlier changes are on disk, and that other changes do not wait.
func TestReplicationWaitsForDisks(t *testing.T) {
	a := newAgreed(t)
	p := proposals{made: new([]proposed)}
	*a.n.Member.Internals().Replicator = p
	r := a.n.logStore
	s := a.n.b.Internals().NewSession("client")
	*s.Internals().Expiry = max(s.Expiry(), 60)
	s.Internals().SetDurable(true)
	change := func() {
		s.Internals().Mu.Lock()
		defer s.Internals().Mu.Unlock()
		r.Meta(s)
	}
	wait := func(d ack.Durability) *packets.ReasonCode {
		code := new(packets.ReasonCode)
		*code = 0xff
		w := ack.NewPending(func(c packets.ReasonCode) { *code = c })
		a.n.b.Internals().Journal.Await(w, d)
		w.Finish(packets.Success)
		return code
	}
	propose := func(stable ...bool) (list []proposed) {
		t.Helper()
		r.Internals().Propose()
		list = *p.made
		*p.made = nil
		require.Len(t, list, len(stable))
		for i, want := range stable {
			require.Equal(t, want, list[i].stable)
		}
		return list
	}
	const pending = packets.ReasonCode(0xff)

	require.Equal(t, packets.Success, *wait(ack.DurabilityFsync), "nothing has changed")
	change()
	memory, quorum := wait(ack.DurabilityMemory), wait(ack.DurabilityQuorum)
	require.Equal(t, packets.Success, *memory)
	first := propose(false)
	joined, fsync := wait(ack.DurabilityQuorum), wait(ack.DurabilityFsync)
	require.Equal(t, pending, *quorum)
	first[0].done(nil, nil)
	require.Equal(t, packets.Success, *quorum)
	require.Equal(t, packets.Success, *joined)
	require.Equal(t, pending, *fsync, "it is not on the disks")
	second := propose(true)
	second[0].done(nil, nil)
	require.Equal(t, packets.Success, *fsync)
	require.Equal(t, packets.Success, *wait(ack.DurabilityFsync), "it is on the disks")
	propose()

	change()
	quorum, fsync = wait(ack.DurabilityQuorum), wait(ack.DurabilityFsync)
	third := propose(true)
	joined = wait(ack.DurabilityFsync)
	third[0].done(nil, errors.New("broken"))
	for _, code := range []*packets.ReasonCode{quorum, fsync, joined} {
		require.Equal(t, packets.ImplementationSpecificError, *code)
	}
	require.Equal(t, pending, *wait(ack.DurabilityFsync),
		"it has failed, and nothing is known of the disks")
}

// TestDurabilityTravels checks that a forwarded message has the same durability on the other node,
// also when it is sent again after a loss.
func TestDurabilityTravels(t *testing.T) {
	for d := ack.DurabilityDefault; d <= ack.DurabilityFsync; d++ {
		p := packets.Publish{TopicName: "t", QoS: 1, Payload: []byte("x")}
		r := engine.RoutedFixture{Packet: &p, Durability: d}.Build()
		var f engine.Forwarded
		f.Read(codec.NewReader(engine.AppendForward(nil, r, nil)), 0)
		require.Equal(t, d, f.Internals().Durability)
		require.Equal(t, p.Payload, f.Packet.Payload)
		m := r.Message()
		require.Equal(t, byte(d), m.Durability)
		for _, flags := range []core.Message{{QoS: 2, Retain: true, Expires: 1}, {}} {
			flags.Durability = byte(d)
			got := record.ReadMessage(codec.NewReader(record.AppendMessage(nil, &flags)))
			flags.Payload = got.Payload
			require.Equal(t, &flags, got)
		}
		var again engine.Routed
		again.Internals().BeginAgain(&p, m, 0)
		require.Equal(t, d, again.Durability())
	}
}

// TestDurabilityOfConnection checks that a connection has the durability of its listener.
func TestDurabilityOfConnection(t *testing.T) {
	b := engine.New(engine.Config{Durabilities: ack.Durabilities{
		Broker: ack.DurabilityMemory, Listeners: map[string]ack.Durability{"tcp://127.0.0.1:0": ack.DurabilityFsync},
	}})
	one, other := net.Pipe()
	defer func() { _, _ = one.Close(), other.Close() }()
	require.Equal(t, ack.DurabilityFsync, engine.NewConn(b, one, "tcp://127.0.0.1:0").Internals().Durability)
	require.Equal(t, ack.DurabilityMemory, engine.NewConn(b, one, engine.InProcess).Internals().Durability)
}
