package lease

import (
	"context"
	"slices"

	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// A server that restarts from a snapshot while its single broker is down has lost data, and nobody
// has seen that. So the broker stores the runs of the servers that have all its data, and deletes
// that record when it stops. A later broker that finds the record on another run knows that the
// store is from the middle of a broker's life.

const runsKey = "runs"

// RunsOp returns the Op that stores the present runs of the store's servers.
func (s *Single) RunsOp(ctx context.Context) kv.Op {
	return put(runsKey, appendStrings(record.New(), s.presentRuns(ctx)))
}

// ForgetRunsOp returns the Op that undoes RunsOp.
func ForgetRunsOp() kv.Op { return put(runsKey, nil) }

// HasRestartedUnseen reports whether a server has restarted, and the store is not as a broker has
// left it when it stopped.
func (s *Single) HasRestartedUnseen(ctx context.Context) (bool, error) {
	var stored []string
	err := s.store.Scan(ctx, kv.SpaceCluster, []byte(runsKey), func(key, value []byte) error {
		if string(key) != runsKey {
			return nil
		}
		in, err := record.Open(value)
		if err != nil {
			return err
		}
		stored = readStrings(in)
		return in.Err()
	})
	present := s.presentRuns(ctx)
	hasEnded := func(run string) bool { return !slices.Contains(present, run) }
	return len(present) > 0 && slices.ContainsFunc(stored, hasEnded), err
}

// presentRuns leaves out the servers that do not answer.
func (s *Single) presentRuns(ctx context.Context) []string {
	teller, ok := s.store.(kv.RunTeller)
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, Interval)
	defer cancel()
	runs, _ := teller.Runs(ctx) // such a server is asked again
	return runs
}
