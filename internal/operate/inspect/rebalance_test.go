package inspect

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// modelCluster has the numbers of clients of a cluster. Only the rebalance's goroutine uses it.
type modelCluster struct {
	connected, old []int // by node; old connections have been there since the start
	returning      []modelReturn
	// next says when and where a client returns that was sent to a node. It does not if ok is false.
	next func(sentTo int) (r modelReturn, ok bool)
	// closed is called when a node has closed connections.
	closed func(node int)
}

type modelReturn struct {
	at   time.Time
	node int
}

func (m *modelCluster) Loads(context.Context, bool) (loads []nodeLoad, _ error) {
	m.returning = slices.DeleteFunc(m.returning, func(r modelReturn) bool {
		if r.at.After(time.Now()) {
			return false
		}
		m.connected[r.node]++
		return true
	})
	for i, n := range m.connected {
		name := strconv.Itoa(i)
		loads = append(loads, nodeLoad{
			Node: name, Reference: name, Serving: true, Connected: n, Movable: m.old[i],
		})
	}
	return loads, nil
}

func (m *modelCluster) Candidates(_ context.Context, node string, _ time.Time, n int,
) ([]string, error) {
	i, err := strconv.Atoi(node)
	return make([]string, min(n, m.old[i])), err
}

func (m *modelCluster) Redirect(_ context.Context, node string, _ time.Time,
	clients []redirection,
) (int, error) {
	i, err := strconv.Atoi(node)
	for _, c := range clients {
		m.connected[i]--
		m.old[i]--
		sentTo, _ := strconv.Atoi(c.Reference)
		if r, ok := m.next(sentTo); ok {
			m.returning = append(m.returning, r)
		}
	}
	m.closed(i)
	return len(clients), err
}

// Whether clients return to any node, late or never, no node disconnects one while it is at or below
// its target, and the rebalance ends.
func TestRebalanceTakesNoNodeBelowItsTarget(t *testing.T) {
	for seed := range uint64(300) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			counts := []int{120, 120, 30}
			total := 0
			if seed%5 > 0 {
				counts = make([]int, 2+random.IntN(5))
				for i := range counts {
					counts[i] = random.IntN(200)
				}
			}
			for _, n := range counts {
				total += n
			}
			m := &modelCluster{connected: slices.Clone(counts), old: slices.Clone(counts)}
			balancer := random.IntN(4)
			turn := 0
			never, late := random.Float64()*random.Float64(), random.Float64()
			m.next = func(sentTo int) (modelReturn, bool) {
				turn++
				nodes := []int{sentTo, turn % len(counts), random.IntN(len(counts)), 0}
				r := modelReturn{time.Now(), nodes[balancer]}
				if random.Float64() < late {
					r.at = r.at.Add(time.Duration(random.IntN(60)) * time.Second)
				}
				return r, random.Float64() >= never
			}
			var b rebalancer
			m.closed = func(node int) {
				target := max(b.Status().Nodes[node].Target, total/len(counts))
				assert.GreaterOrEqual(t, m.connected[node], target, "seed %d, from %v", seed, counts)
			}
			run, err := planRebalance(t.Context(), m, 1+random.IntN(100))
			require.NoError(t, err)
			_, err = b.Start(run, "0", slog.New(slog.DiscardHandler), func() error { return nil },
				func(carryOut func(context.Context)) error {
					ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
					defer cancel()
					carryOut(ctx)
					return ctx.Err()
				})
			require.NoError(t, err, "seed %d", seed)
		})
	}
}
