package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// If Join or a Discovery has another port of a running node, the reason why the node does not serve
// clients says which port is right.
func TestWrongPortOfANode(t *testing.T) {
	const ip = "10.0.0.1"
	for _, tt := range []struct {
		what, addr string
		discovered bool
		want       string
	}{
		{
			"PeerPort in Join", ip + ":17946", false,
			"Join has 10.0.0.1:17946, but the address of node c01 is that of its GossipPort, 10.0.0.1:7946",
		},
		{
			"RaftPort in Join", ip + ":8946", false,
			"Join has 10.0.0.1:8946, but the address of node c01 is that of its GossipPort, 10.0.0.1:7946",
		},
		{
			"GossipPort in a list", ip + ":7946", true,
			"Config.Discovery lists 10.0.0.1:7946, but the address of node c01 is that of its PeerPort, 10.0.0.1:17946",
		},
		{
			"RaftPort in a list", ip + ":8946", true,
			"Config.Discovery lists 10.0.0.1:8946, but the address of node c01 is that of its PeerPort, 10.0.0.1:17946",
		},
		{
			"a port of no node", ip + ":1883", false,
			"it sees no other node, and is still looking for 10.0.0.1:1883: start that node, or correct its address",
		},
	} {
		t.Run(tt.what, func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				w.tune = func(c *Config) {
					c.PeerPort = 0
					c.Join = nil
					switch {
					case tt.discovered:
						c.Discovery = &directory{addrs: strings.Fields(tt.addr)}
					case c.Name == "c02":
						c.Join = []string{tt.addr}
					}
				}
				w.start("c01")
				w.start("c02")
				time.Sleep(20 * time.Second)
				require.True(t, w.nodes["c01"].Serving())
				require.Contains(t, w.nodes["c02"].Status().Reason, tt.want)
			})
		})
	}
}
