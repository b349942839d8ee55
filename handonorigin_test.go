package shoal

import (
	"testing"

	"github.com/stretchr/testify/require"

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
		"held": func(n *sending) { n.adoptions.finish() },
		"passed on": func(n *sending) {
			m := n.adoptions.held[0].msg // what routing has made of the entry
			n.adoptions.held, n.adoptions.busy = nil, false
			n.giveToGroup(group, m, false, 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t)
			n.adoptions.busy = true
			o := &core.Origin{PacketID: 7, At: 3}
			old := &core.Message{TopicName: "t", QoS: 2, Publisher: "pub", Origin: o}
			n.b.handOn([]core.Entry{{QoS: 1, Share: group, Fresh: true, Msg: old}},
				func(*core.Entry, bool, packets.ReasonCode) {})
			m := n.member("m", group)
			give(n)
			require.Equal(t, 1, m.core.Len())
			require.Zero(t, n.state.Delivered.Len())
			require.Same(t, o, old.Origin, "other sessions share the message")
		})
	}
}
