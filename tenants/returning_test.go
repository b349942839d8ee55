package tenants_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/tenants"
)

// limitedUsers is byPassword with a limit of connections for each user.
type limitedUsers int

func (most limitedUsers) Authenticate(ctx context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	p, err := byPassword{}.Authenticate(ctx, c)
	p.Limits = &shoal.ClientLimits{Connections: int(most)}
	return p, err
}

// gateway is a number of devices that connect at about the same time.
type gateway struct {
	w       *world
	devices []*mqtttest.Client
	starts  int
	// hangsUp says whether a device closes its old connection before it opens a new one.
	hangsUp func(device int) bool
	session func(device int) change
}

// restart connects all devices, each to another node than before. It returns how many were refused.
func (g *gateway) restart(spacing time.Duration) int {
	g.starts++
	var refused atomic.Int32
	var wg sync.WaitGroup
	for i, old := range g.devices {
		c := mqtttest.New(g.w.t, g.w.dial((i+g.starts)%3), packets.V5)
		c.Timeout = 30 * time.Second
		g.devices[i] = c
		p := &packets.Connect{
			ClientID: fmt.Sprint("device", i), CleanStart: true,
			UserName: packets.Some("ann"), Password: []byte("acme"),
		}
		g.session(i)(p)
		wg.Go(func() {
			time.Sleep(time.Duration(i) * spacing)
			if old != nil && g.hangsUp(i) {
				old.Close()
			}
			if c.TryConnect(p).ReasonCode != packets.Success {
				refused.Add(1)
			}
		})
	}
	wg.Wait()
	return int(refused.Load())
}

func TestDevicesThatReturnAreNeverRefused(t *testing.T) {
	longtest.SingleIfQuick(t)
	const devices = 40
	perPrincipal := shoal.ConnectionLimits{Principal: shoal.ConnectionLimit{Open: devices}}
	for name, limit := range map[string]struct {
		setup
		ofTenant   tenants.Limits
		singleOnly bool
	}{
		"connections of a user":      {setup: setup{auth: limitedUsers(devices)}},
		"connections of a tenant":    {ofTenant: tenants.Limits{Connections: devices}},
		"sessions of a tenant":       {ofTenant: tenants.Limits{Sessions: devices}},
		"connections of a principal": {setup: setup{options: []shoal.Option{shoal.WithConnectionLimits(perPrincipal)}}, singleOnly: true},
	} {
		test := func(t *testing.T, w *world) {
			w.limit("acme", limit.ofTenant)
			w.slowLinks()
			g := &gateway{w: w, devices: make([]*mqtttest.Client, devices)}
			for _, sessions := range longtest.Or(t, []string{"mixed"}, []string{"clean", "persistent", "mixed"}) {
				g.session = func(i int) change {
					if sessions == "clean" || sessions == "mixed" && i%4 < 2 {
						return cleanStart
					}
					return persistent
				}
				for _, closing := range []int{0, 1, 10} { // of ten devices
					g.hangsUp = func(i int) bool { return i%10 < closing }
					for _, spacing := range []time.Duration{0, 25 * time.Millisecond} {
						assert.Zero(t, g.restart(spacing), "%s sessions, %d of 10 hang up, every %v", sessions, closing, spacing)
						time.Sleep(300 * time.Millisecond)
					}
				}
			}
			w.refused(packets.QuotaExceeded, "acme", "one more")
		}
		t.Run(name, func(t *testing.T) {
			if limit.singleOnly {
				inBubble(t, limit.setup, test)
			} else {
				everywhere(t, limit.setup, test)
			}
		})
	}
}

// Devices that move all the time must not make space for others.
func TestDevicesThatReturnMakeNoRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := startOnDisk(t, setup{auth: limitedUsers(6)}, true)
		w.slowLinks()
		require.Equal(t, 6, w.burst(allNodes, "acme", "device", 6, persistent))
		var wg sync.WaitGroup
		wg.Go(func() { assert.Equal(t, 6, w.burst([]int{1, 2, 0}, "acme", "device", 6, persistent)) })
		// The same new ClientID comes to all nodes at once.
		for node := range 3 {
			wg.Go(func() { assert.Zero(t, w.burst([]int{node}, "acme", "new", 3)) })
		}
		wg.Wait()
		var refused uint64
		for _, node := range w.status().Nodes {
			refused += node.Metrics.Refused["user_connections"]
		}
		require.EqualValues(t, 9, refused)
	})
}
