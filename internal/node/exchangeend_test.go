package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/replication"
	core "github.com/shoalmq/shoal/internal/session"
)

// Guarantee 4: a publisher completes a QoS 2 exchange and begins the next one with the same packet
// identifier. The end of the first exchange is replicated late, after the second message was
// delivered. It must not delete the record of who has the second message. Otherwise the subscribers
// would get this message twice if the publisher's node was lost.
func TestEndOfAnExchangeDoesNotEndTheNext(t *testing.T) {
	h := dedup.Recipient{Kind: dedup.Session, Name: "subscriber"}
	for name, end := range map[string]func(n *clusterNode, pub *engine.Session) []byte{
		"replicated log": func(n *clusterNode, pub *engine.Session) []byte {
			n.b.Internals().Journal.Completed(pub, 7)
			return changesNow(pub)
		},
		"session begun anew": func(n *clusterNode, pub *engine.Session) []byte {
			n.b.Internals().Journal.Forget(pub)
			return changesNow(pub)
		},
		"shared store": func(n *clusterNode, pub *engine.Session) []byte {
			return append(fsm.DedupRecordsCommand(), pub.DedupRecordForRelease(7)...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := newAgreed(t)
			n := a.n
			pub := n.b.Internals().NewSession("pub")
			*pub.Internals().Epoch = 1
			a.Facts().Placements["pub"] = &fsm.Placement{Node: "self", Owner: "self", Epoch: 1, MovedEpoch: 1}
			a.StoreForTest("pub").Expiry = 60
			first := &core.Origin{PacketID: 7, At: n.Clock().Next()}
			require.True(t, a.Delivered.Take("pub", first, h, false))
			require.True(t, a.Delivered.Arrive("pub", first))
			ended := end(n, pub)

			second := &core.Origin{PacketID: 7, At: n.Clock().Next()}
			require.True(t, a.Delivered.Take("pub", second, h, false), "it is another message")
			require.True(t, a.Delivered.Arrive("pub", second), "it is another message")
			(*stateMachine)(n).Apply(1, "self", ended)

			since := n.Clock().Next()
			again := &core.Origin{PacketID: 7, At: n.Clock().Next(), Again: since}
			require.False(t, a.Delivered.Take("pub", again, h, false), "the subscriber has had it")
			require.False(t, a.Delivered.Arrive("pub", again),
				"those whose sessions do not last have had it")
		})
	}
}

// changesNow returns the command that replicates the changes of a session.
func changesNow(s *engine.Session) []byte {
	var enc fsm.Encoder
	enc.Add(replicationOf(s).Internals().ChangesOf(s, replication.PendingChanges(s)))
	s.SetChanges(nil)
	return enc.Take()
}
