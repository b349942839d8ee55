package cluster

import (
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Each of these connections would hold a place for a handshake for five seconds.
func TestSilentConnectionsDoNotDelayNodes(t *testing.T) {
	a := newAuthority(t)
	bubble(t, func(t *testing.T, w *world) {
		w.tune = func(c *Config) {
			c.TLS = a.node("node.test")
			c.GossipKeys = [][]byte{gossipKey(1)}
		}
		w.start("c01")
		w.formed("c01")
		first := w.nodes["c01"]
		attributes := first.Status().Nodes[0].Attributes
		var silent []net.Conn
		for range 200 {
			for _, addr := range []string{attributes[AttributePeer], attributes[attributeRaft]} {
				conn, err := first.cfg.Network.Dial(t.Context(), addr)
				require.NoError(t, err)
				silent = append(silent, conn)
			}
		}
		began := time.Now()
		w.start("c02")
		w.formed("c01", "c02")
		require.Less(t, time.Since(began), 4*time.Second)
		for _, conn := range silent {
			_ = conn.Close()
		}
	})
}
