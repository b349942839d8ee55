package nemesis

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// The other clients with wills return so soon that their delayed wills may always be cancelled
// [MQTT-3.1.3-9]. A leaver connects once and never returns, so its delayed will must come.

// sendLeavers starts a leaver about every second, until ctx ends.
func (w *workload) sendLeavers(ctx context.Context) {
	rng := rand.New(rand.NewPCG(w.seed, 0x6c65617665))
	for n := 1; ctx.Err() == nil; n++ {
		like := profile{version: packets.V5, expiry: 3600, will: true, leaves: true}
		if n%4 == 0 {
			like.expiry = 2 // the session may end before the delay does [MQTT-3.1.2-8]
		}
		c := w.newClient(fmt.Sprint("leaver", n), like)
		w.wg.Go(func() { c.stayOnce(ctx) })
		sleep(ctx, between(rng, 500*time.Millisecond, 1500*time.Millisecond))
	}
}

// stayOnce connects, and ends the connection after a while so that the will remains.
func (c *client) stayOnce(ctx context.Context) {
	l, err := c.open(ctx)
	if err != nil {
		return
	}
	sleep(ctx, between(c.rng, 0, 4*time.Second))
	if c.rng.IntN(4) == 0 && !l.over() {
		l.leave(packets.DisconnectWithWillMessage)
		return
	}
	l.drop()
}
