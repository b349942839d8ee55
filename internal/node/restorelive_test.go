package node

import (
	"bytes"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
)

// during calls fn at the first Read.
type during struct {
	io.Reader
	fn func()
}

func (d *during) Read(b []byte) (int, error) {
	if d.fn != nil {
		d.fn()
		d.fn = nil
	}
	return d.Reader.Read(b)
}

// Guarantees 1 and 2: while a serving node restores its state from a snapshot, it does not know the
// subscribers of the other nodes. It must not acknowledge a message that arrives in the meantime,
// nor one that it began to route before.
func TestNothingIsAcceptedWhileASnapshotIsRestored(t *testing.T) {
	a := newAgreed(t)
	n := a.n
	n.State().Enter("self", fsm.Member{})
	a.SetRoute("other", "t", fsm.Members{All: 1})
	n.Member.Internals().Up.Store(true)
	n.Member.Internals().Announced.Store(true)
	write, err := (*stateMachine)(n).Snapshot()
	require.NoError(t, err)
	var snapshot bytes.Buffer
	require.NoError(t, write(&snapshot))

	var meanwhile packets.ReasonCode
	publish := func(code *packets.ReasonCode) {
		require.NoError(t, n.b.Internals().Publish(&engine.Message{TopicName: "t", QoS: 1}, "pub", nil,
			func(c packets.ReasonCode) { *code = c }))
	}
	read := &during{Reader: &snapshot, fn: func() { publish(&meanwhile) }}
	tenure := n.Member.Internals().Epoch.Load()
	require.NoError(t, (*stateMachine)(n).Restore(read))
	require.Equal(t, packets.ServerUnavailable, meanwhile)
	require.NotEqual(t, tenure, n.Member.Internals().Epoch.Load(),
		"what was being matched before is not acknowledged either")
	require.False(t, n.Serving(), "it is up again by a NodeUp of its own")
	require.False(t, n.IsUp())
	require.Contains(t, a.Facts().Routes["other"], "t")
}
