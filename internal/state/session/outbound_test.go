package session

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

// A failed node may have sent a QoS 2 message, which expires before the client is back. The client
// must release the packet identifier. Otherwise it would take the next message with that identifier
// for a repetition [MQTT-4.3.3-10].
func TestExpiredMessageThatMayHaveBeenSentIsReleased(t *testing.T) {
	for name, tc := range map[string]struct {
		qos                        packets.QoS
		possiblyDelivered, release bool
	}{
		"may have been sent": {2, true, true},
		"was not sent":       {2, false, false},
		"QoS 1":              {1, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDesk(t, roomy())
			m := message("m")
			m.Expires = 5
			d.now = 6
			d.s.Resume(Entry{Msg: m, QoS: tc.qos, Seq: 7, PossiblyDelivered: tc.possiblyDelivered})
			d.attach(Conn{})
			require.Zero(t, d.s.Len())
			if !tc.release {
				require.Empty(t, d.sent())
				return
			}
			require.Equal(t, []packets.Packet{&packets.PubRel{PacketID: 7}}, d.sent())
			require.False(t, d.s.PubComp(7))
		})
	}
}
