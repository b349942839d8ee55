package redis

import (
	"context"
	"fmt"
	"strings"
)

// A primary without an append-only file restarts empty or from a snapshot, and then gives its
// replicas the same data. So a replica is no protection. Managed services are the exception,
// because they fail over instead. Nothing that a server says proves that it belongs to one, so the
// operator has to say it.

// Volatile implements shoal.VolatileTeller. It reports whether a primary has no append-only file,
// or does not reveal that. With [WithManaged], such a primary counts as safe, unless it is known to
// have had no replica within the last hour.
func (s *Store) Volatile() bool { return s.volatile.Load() }

// checkPrimaries brings Volatile and Degraded up to date. While a primary does not answer, true
// stays true. Its calls do not overlap.
func (s *Store) checkPrimaries(ctx context.Context, l *layout) {
	volatile := false
	for addr, node := range l.primaries() {
		switch fields, err := node.info(ctx, "persistence", "replication"); {
		case lacksCommand(err):
			volatile = volatile || !s.managed
		case err != nil || fields["role"] != "master":
			volatile = volatile || s.Volatile()
		default:
			hadReplicas := s.census.noteListed(l, addr, promptReplicas(fields))
			volatile = volatile || fields["aof_enabled"] != "1" && (!s.managed || !hadReplicas)
		}
	}
	s.volatile.Store(volatile)
	s.census.review(l)
}

// PromotedRuns implements shoal.FailoverTeller.
func (s *Store) PromotedRuns(ctx context.Context) (ids []string, err error) {
	if _, err := s.use(); err != nil {
		return nil, fmt.Errorf("redis: promoted runs: %w", err)
	}
	for _, node := range s.layout.Load().primaries() {
		fields, e := node.info(ctx, "server", "replication", "stats")
		if e != nil {
			err = e
		} else if wasReplica(fields) {
			ids = append(ids, fields["run_id"])
		}
	}
	if err != nil {
		err = fmt.Errorf("redis: promoted runs: %w", s.closedOr(err))
	}
	return ids, err
}

// wasReplica reports whether a primary has been a replica since it started. A promotion gives it a
// second replication ID. From Redis 7 on, so does a start from a snapshot, but such a server has
// received nothing by replication.
func wasReplica(info map[string]string) bool {
	if received, ok := info["total_net_repl_input_bytes"]; ok {
		return received != "0"
	}
	return strings.Trim(info["master_replid2"], "0") != ""
}
