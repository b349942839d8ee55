package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Guarantee 7: a member hands on a message whose exchange with the publisher ended so long ago that
// no node remembers the end. The message waits for an adoption, or is passed on, before the next
// member gets it. No node may record the exchange again: nothing would end it, and a later message
// with the same packet identifier could count as its repetition.
func TestHandingOnDoesNotOpenAnExchangeAgain(t *testing.T) {
	const group = "$share/g/t"
	for name, give := range map[string]func(n *sending){
		"held": func(n *sending) { n.failovers.finish() },
		"passed on": func(n *sending) {
			m := n.failovers.held[0].msg // what routing has made of the entry
			n.failovers.held, n.failovers.busy = nil, false
			n.deliverRelayed(group, m, false, 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t)
			n.failovers.busy = true
			o := &core.Origin{PacketID: 7, At: 3}
			old := &core.Message{TopicName: "t", QoS: 2, Publisher: "pub", Origin: o}
			n.b.Internals().Redeliver([]core.Entry{{QoS: 1, Share: group, Fresh: true, Msg: old}},
				func(*core.Entry, bool, packets.ReasonCode) {})
			m := n.member("m", group)
			give(n)
			require.Equal(t, 1, m.Queue().Len())
			require.Zero(t, n.State().Delivered.Len())
			require.Same(t, o, old.Origin, "other sessions share the message")
		})
	}
}

// Guarantee 7: the publisher uses the packet identifier of a queued message again, and only this
// node knows so far that the group has the new message. The old message is handed on without its
// origin. Otherwise it would count as one that a member has, as soon as all nodes know of the new
// one, and nobody would get it after a node was lost.
func TestOldMessageIsNotTakenForTheNextWithItsIdentifier(t *testing.T) {
	const group = "$share/g/t"
	n := newSending(t, "x")
	n.State().SetRoute("x", group, fsm.Members{All: 1, Online: 1})
	old, next := &core.Origin{PacketID: 7, At: 3}, &core.Origin{PacketID: 7, At: 100}
	n.State().Delivered.End("pub", dedup.KeyOf(old), 50)
	n.State().Delivered.Take("pub", next, dedup.GroupOf(group), true)
	n.b.Internals().Redeliver([]core.Entry{{
		QoS: 2, Share: group, Fresh: true,
		Msg: &core.Message{TopicName: "t", QoS: 2, Publisher: "pub", Origin: old},
	}}, func(*core.Entry, bool, packets.ReasonCode) {})
	batches := n.take()
	require.Len(t, batches, 1)
	require.Nil(t, firstOfBatch(t, batches[0].buf).Origin)
}
