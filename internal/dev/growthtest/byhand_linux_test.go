//go:build integration

package growthtest

import (
	"math"
	"slices"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
)

// byHandRows returns the row for a program that acknowledges its messages out of order.
func byHandRows() []row { return []row{{"go-by-hand", 5000, acknowledgeBackwards, nil}} }

// acknowledgeBackwards takes n messages and then acknowledges the last one first, several times.
// It raises Limits.InFlight, because Next returns no more unacknowledged messages than that.
func acknowledgeBackwards(r *run, n int) {
	a := r.start(shoal.WithLimits(shoal.Limits{InFlight: math.MaxUint16}))
	sub, err := a.b.Subscribe(a.ctx, []string{"site/#"}, shoal.SubscribeOptions{
		Name: "backend", AcknowledgeByHand: true, Buffer: n, BufferBytes: n << 10,
	})
	require.NoError(a, err)
	gateway, taken := a.connect("gateway"), make([]shoal.Message, n)
	for range rounds {
		gateway.publish(n, values, 500)
		a.each(n, func(i int) (err error) {
			taken[i], err = sub.Next(a.ctx)
			return err
		})
		slices.Reverse(taken)
		a.measure(func() {
			for i := range taken {
				taken[i].Acknowledge()
			}
		})
	}
}
