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
	"github.com/shoalmq/shoal/internal/testkit/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// A node that leaves may be about to announce a new description. It does not wait until that has
// been sent.
func TestAnnounceWhileLeaving(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := memnet.New(1)
		begin := func(name string, join ...string) (g *Gossip, stop func(), live chan int) {
			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error, 1)
			live = make(chan int, 100)
			g = New(Config{
				Network: net.Host(name), Port: 7946, Join: join,
				Logger: slog.New(slog.DiscardHandler),
			})
			go func() {
				ended <- g.Run(ctx, shoal.Node{Name: name, Incarnation: 1},
					func(nodes []shoal.Node) { live <- len(nodes) })
			}()
			return g, func() { cancel(); require.NoError(t, <-ended) }, live
		}
		a, stopA, live := begin("a", "b:7946")
		_, stopB, _ := begin("b")
		for <-live < 2 {
		}
		stopA()
		done := make(chan struct{})
		go func() {
			a.Announce()
			close(done)
		}()
		<-done
		stopB()
		time.Sleep(time.Minute) // memberlist does not wait for a probe that is under way
	})
}

// An IPv6 address may be written in several ways. A node must find the member at each, or it would
// contact that member twice a second forever, and report that it is missing.
func TestMemberIsFoundHoweverItsAddressIsWritten(t *testing.T) {
	g := New(Config{
		Join:   []string{"[2001:DB8::0A]:7946", "[2001:db8:0:0::a]:7946", "10.0.0.1:7946"},
		Logger: slog.New(slog.DiscardHandler),
	})
	g.found["c01"] = memberInfo{addr: "[2001:db8::a]:7946"}
	require.Equal(t, []string{"10.0.0.1:7946"}, g.missing(t.Context(), map[string]time.Time{}))
	require.Equal(t, []string{"10.0.0.1:7946"}, g.Unreached())
}
