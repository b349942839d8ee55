package lease

import (
	"context"
	"slices"

	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// A server that restarts from a snapshot has lost data. If the broker that had these data is down,
// nobody notices that, or writes them again. So the store has a record of the runs of its servers
// that have all data. If a volatile store has another run, and no failover has brought it, the
// store may have gone back.
//
// The record stays when the brokers stop. A snapshot from that moment looks the same after the
// next run of the brokers as before it.

const runsKey = "runs"

// RunsState says how the runs of a store's servers compare with their record.
type RunsState int

// The values of RunsState.
const (
	RunsRecorded RunsState = iota
	RunsChanged            // the record is outdated, but the store lacks nothing
	RunsGoneBack           // the store may lack confirmed writes
)

// RunsOp returns the Op that records the present runs of a store's servers.
func RunsOp(ctx context.Context, store kv.Storage) kv.Op {
	return put(runsKey, appendStrings(record.New(), presentRuns(ctx, store)))
}

// CompareRuns compares the present runs of a store's servers with their record.
func CompareRuns(ctx context.Context, store kv.Storage) (RunsState, error) {
	var recorded []string
	err := store.Scan(ctx, kv.SpaceCluster, []byte(runsKey), func(key, value []byte) error {
		if string(key) != runsKey {
			return nil
		}
		in, err := record.Open(value)
		if err != nil {
			return err
		}
		recorded = readStrings(in)
		return in.Err()
	})
	teller, tellsRuns := store.(kv.RunTeller)
	if err != nil || !tellsRuns {
		return RunsRecorded, err
	}
	present, err := teller.Runs(ctx)
	started, ended := without(present, recorded), without(recorded, present)
	volatile, ok := store.(kv.VolatileTeller)
	isVolatile := ok && volatile.Volatile()
	switch {
	case err != nil && isVolatile: // another store may not reveal its runs at all
		return RunsRecorded, err
	case len(started) == 0:
		return RunsRecorded, nil
	case len(ended) == 0 || !isVolatile:
		return RunsChanged, nil
	}
	var promoted []string
	if teller, ok := store.(kv.FailoverTeller); ok {
		promoted, _ = teller.PromotedRuns(ctx) // in doubt, the store has gone back
	}
	if len(without(started, promoted)) == 0 {
		return RunsChanged, nil
	}
	return RunsGoneBack, ctx.Err()
}

func without(runs, others []string) []string {
	return slices.DeleteFunc(slices.Clone(runs),
		func(run string) bool { return slices.Contains(others, run) })
}

// presentRuns leaves out the servers that do not answer.
func presentRuns(ctx context.Context, store kv.Storage) []string {
	teller, ok := store.(kv.RunTeller)
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, Interval)
	defer cancel()
	runs, _ := teller.Runs(ctx) // such a server is asked again
	return runs
}
