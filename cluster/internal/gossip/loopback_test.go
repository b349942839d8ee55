package gossip

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
)

// runAt runs a node that announces ip until kill is called.
func runAt(t *testing.T, host *memnet.Host, ip string, port int, join ...string) (_ *Gossip, kill func()) {
	g := New(Config{
		Network: host, AdvertiseIP: ip, Port: port, Join: join, Logger: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	self := shoal.Node{Name: string(rune('a' + port%26)), Incarnation: uint64(time.Now().UnixNano())}
	go func() { ended <- g.Run(ctx, self, func([]shoal.Node) {}) }()
	synctest.Wait()
	return g, func() {
		_ = g.transport.Shutdown() // so that it cannot say that it leaves
		cancel()
		go func() { <-ended }() //nolint:errcheck // only the end matters
	}
}

func TestOnlyANodeOnLoopbackKnowsThatItIsUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := memnet.New(1).Host("h")
		local, killLocal := runAt(t, host, "127.0.0.1", 7001)
		public, killPublic := runAt(t, host, "", 7002)
		require.False(t, local.IsUnknown())
		time.Sleep(unknownAfter)
		require.True(t, local.IsUnknown())
		require.False(t, public.IsUnknown())
		killLocal()
		killPublic()
		time.Sleep(time.Minute)
	})
}

// The other node either has seen the first one, or only has its address in Join.
func TestNodeOnLoopbackIsKnownWheneverItReturns(t *testing.T) {
	for _, seen := range []bool{true, false} {
		for away := time.Millisecond; away < 12*time.Second; away += 370 * time.Millisecond {
			synctest.Test(t, func(t *testing.T) {
				host := memnet.New(1).Host("h")
				_, killOther := runAt(t, host, "127.0.0.1", 7002, "127.0.0.1:7001")
				if seen {
					_, kill := runAt(t, host, "127.0.0.1", 7001)
					time.Sleep(3 * time.Second)
					kill()
				}
				time.Sleep(away)
				g, kill := runAt(t, host, "127.0.0.1", 7001)
				time.Sleep(unknownAfter)
				unknown := g.IsUnknown()
				kill()
				killOther()
				time.Sleep(time.Minute)
				require.False(t, unknown, "seen: %t, away for %v", seen, away)
			})
		}
	}
}

func TestOnlyMembersWithAConnectionAreSpared(t *testing.T) {
	g := New(Config{IsConnected: func(node string) bool { return node == "a#b" }})
	g.found = map[string]memberInfo{"a#b#1": {addr: "127.0.0.1:1"}, "a#2": {addr: "127.0.0.1:2"}}
	require.Equal(t, []string{"127.0.0.1:1"}, g.connectedAddresses())
}
