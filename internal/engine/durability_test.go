package engine

import (
	"errors"
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// TestDurabilityOf checks that the most specific setting applies.
func TestDurabilityOf(t *testing.T) {
	const m, q, f = DurabilityMemory, DurabilityQuorum, DurabilityFsync
	all := Durabilities{
		Broker:    m,
		Listeners: map[string]Durability{"quorum": q, "default": DurabilityDefault},
		Topics: map[string]Durability{
			"a": f, "a/b": m, "a/b/c": q, "x/y": f,
			"a/d": DurabilityDefault, "/": f,
		},
	}
	for _, tc := range []struct {
		d               Durabilities
		listener, topic string
		want            Durability
	}{
		{Durabilities{}, "any", "t", q},
		{Durabilities{Broker: f}, "any", "t", f},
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
		require.Equal(t, tc.want, tc.d.forTopic(tc.topic, tc.d.forListener(tc.listener)),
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
	a.n.replicator = p
	r := a.n.logStore
	s := a.n.b.newSession("client")
	s.expiry = max(s.expiry, 60)
	s.setDurable(true)
	change := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		r.meta(s)
	}
	wait := func(d Durability) *packets.ReasonCode {
		code := new(packets.ReasonCode)
		*code = 0xff
		w := newPending(func(c packets.ReasonCode) { *code = c })
		a.n.b.journal.await(w, d)
		w.finish(packets.Success)
		return code
	}
	propose := func(stable ...bool) (list []proposed) {
		t.Helper()
		r.propose()
		list = *p.made
		*p.made = nil
		require.Len(t, list, len(stable))
		for i, want := range stable {
			require.Equal(t, want, list[i].stable)
		}
		return list
	}
	const pending = packets.ReasonCode(0xff)

	require.Equal(t, packets.Success, *wait(DurabilityFsync), "nothing has changed")
	change()
	memory, quorum := wait(DurabilityMemory), wait(DurabilityQuorum)
	require.Equal(t, packets.Success, *memory)
	first := propose(false)
	joined, fsync := wait(DurabilityQuorum), wait(DurabilityFsync)
	require.Equal(t, pending, *quorum)
	first[0].done(nil, nil)
	require.Equal(t, packets.Success, *quorum)
	require.Equal(t, packets.Success, *joined)
	require.Equal(t, pending, *fsync, "it is not on the disks")
	second := propose(true)
	second[0].done(nil, nil)
	require.Equal(t, packets.Success, *fsync)
	require.Equal(t, packets.Success, *wait(DurabilityFsync), "it is on the disks")
	propose()

	change()
	quorum, fsync = wait(DurabilityQuorum), wait(DurabilityFsync)
	third := propose(true)
	joined = wait(DurabilityFsync)
	third[0].done(nil, errors.New("broken"))
	for _, code := range []*packets.ReasonCode{quorum, fsync, joined} {
		require.Equal(t, packets.ImplementationSpecificError, *code)
	}
	require.Equal(t, pending, *wait(DurabilityFsync),
		"it has failed, and nothing is known of the disks")
}

// TestDurabilityTravels checks that a forwarded message has the same durability on the other node,
// also when it is sent again after a loss.
func TestDurabilityTravels(t *testing.T) {
	for d := DurabilityDefault; d <= DurabilityFsync; d++ {
		p := packets.Publish{TopicName: "t", QoS: 1, Payload: []byte("x")}
		r := &routed{packet: &p, durability: d}
		var f forwarded
		f.read(codec.NewReader(appendForward(nil, r, nil)), 0)
		require.Equal(t, d, f.durability)
		require.Equal(t, p.Payload, f.packet.Payload)
		m := r.message()
		require.Equal(t, byte(d), m.Durability)
		for _, flags := range []core.Message{{QoS: 2, Retain: true, Expires: 1}, {}} {
			flags.Durability = byte(d)
			got := record.ReadMessage(codec.NewReader(record.AppendMessage(nil, &flags)))
			flags.Payload = got.Payload
			require.Equal(t, &flags, got)
		}
		var again routed
		again.beginAgain(&p, m, 0)
		require.Equal(t, d, again.durability)
	}
}

// TestDurabilityOfConnection checks that a connection has the durability of its listener.
func TestDurabilityOfConnection(t *testing.T) {
	b := New(Config{Durabilities: Durabilities{
		Broker: DurabilityMemory, Listeners: map[string]Durability{"tcp://127.0.0.1:0": DurabilityFsync},
	}})
	one, other := net.Pipe()
	defer func() { _, _ = one.Close(), other.Close() }()
	require.Equal(t, DurabilityFsync, newConn(b, one, "tcp://127.0.0.1:0").durability)
	require.Equal(t, DurabilityMemory, newConn(b, one, InProcess).durability)
}
