package nemesis

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
)

// editors increase a counter in a table through all nodes, each time on the condition of the
// version that they have read. No read may miss an increase that was confirmed before it started,
// and no two confirmed increases may have the same result.
type editors struct {
	t       testing.TB
	cluster *simulated
	seed    uint64
	stop    context.CancelFunc
	wg      sync.WaitGroup

	mu        sync.Mutex
	confirmed map[uint64]bool
	greatest  uint64
}

const counterTable, counterKey = "nemesis", "counter"

func startEditors(t testing.TB, cluster *simulated, seed uint64) *editors {
	ctx, stop := context.WithCancel(context.Background())
	e := &editors{t: t, cluster: cluster, seed: seed, stop: stop, confirmed: make(map[uint64]bool)}
	for i := range uint64(2) {
		rng := rand.New(rand.NewPCG(seed, 0x7461626c65+i))
		e.wg.Go(func() {
			for ctx.Err() == nil {
				if b := cluster.broker(rng.IntN(cluster.Nodes())); b != nil {
					e.increase(ctx, b.Table(counterTable))
				}
				sleep(ctx, time.Duration(rng.Int64N(int64(time.Second))))
			}
		})
	}
	return e
}

// read returns the record and its counter. It fails the test if that is outdated.
func (e *editors) read(ctx context.Context, table *shoal.Table) (shoal.Record, uint64, error) {
	e.mu.Lock()
	least := e.greatest
	e.mu.Unlock()
	r, err := table.Get(ctx, counterKey)
	counter, _ := binary.Uvarint(r.Value)
	if err == nil && counter < least {
		e.t.Errorf("seed %d: a table has the counter %d, after %d was confirmed", e.seed, counter, least)
	}
	return r, counter, err
}

func (e *editors) increase(ctx context.Context, table *shoal.Table) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	r, counter, err := e.read(ctx, table)
	if err != nil {
		return
	}
	counter++
	r.Value = binary.AppendUvarint(nil, counter)
	if _, err := table.Put(ctx, r); err != nil {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.confirmed[counter] {
		e.t.Errorf("seed %d: two writes to a table have both made the counter %d", e.seed, counter)
	}
	e.confirmed[counter] = true
	e.greatest = max(e.greatest, counter)
}

func (e *editors) end() {
	e.stop()
	e.wg.Wait()
}

// check fails the test unless all nodes of a cluster that has recovered have the last write, and
// accept another one.
func (e *editors) check() {
	e.t.Helper()
	e.end()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for node := range e.cluster.Nodes() {
		if e.cluster.broker(node).IsWitness() {
			continue
		}
		table := e.cluster.broker(node).Table(counterTable)
		_, _, err := e.read(ctx, table)
		err = errors.Join(err, table.Delete(ctx, "nothing", shoal.AnyVersion))
		if err != nil {
			e.t.Errorf("seed %d: the cluster is well again, and node %d has no table: %v",
				e.seed, node, err)
		}
	}
	e.t.Logf("seed %d: %d writes to a table were confirmed", e.seed, len(e.confirmed))
}
