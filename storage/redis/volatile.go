package redis

import (
	"context"
	"fmt"
	"strings"
)

// A primary without an append-only file restarts empty or from a snapshot, and then gives its
// replicas the same data. So a replica is no protection. Managed services are the exception,
// because they fail over instead. They do not know the command CONFIG, whereas another server at
// most forbids it.

// Volatile implements shoal.VolatileTeller. It reports whether a primary has no append-only file,
// unless it belongs to a managed service and has a replica that is online. A server that does not
// reveal that counts as safe.
func (s *Store) Volatile() bool { return s.volatile.Load() }

// checkVolatile brings Volatile up to date. While a primary does not answer, true stays true. Its
// calls do not overlap.
func (s *Store) checkVolatile(ctx context.Context, l *layout) {
	volatile := false
	isManaged := make(map[string]bool)
	for _, node := range l.primaries() {
		fields, err := node.info(ctx, "persistence", "replication")
		switch id := fields["master_replid"]; {
		case err != nil:
			volatile = volatile || s.Volatile()
		case fields["role"] != "master" || fields["aof_enabled"] != "0":
		case onlineReplicas(fields) == 0:
			volatile = true
		default:
			is, isKnown := s.isManaged[id] // a server records each forbidden command
			if !isKnown {
				result := node.ask(ctx, "CONFIG", "GET", "appendonly")
				if result.NonRedisError() != nil {
					volatile = volatile || s.Volatile()
					continue
				}
				is = answers(result.Error(), "unknown command")
			}
			isManaged[id] = is
			volatile = volatile || !is
		}
	}
	s.isManaged = isManaged
	s.volatile.Store(volatile)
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
