package redis

import "context"

// Volatile implements shoal.VolatileTeller. It reports whether a primary has neither an append-only
// file nor a replica that is online. A server that does not reveal that counts as safe.
func (s *Store) Volatile() bool { return s.volatile.Load() }

// checkVolatile brings Volatile up to date. While a primary does not answer, true stays true.
func (s *Store) checkVolatile(ctx context.Context, l *layout) {
	volatile := false
	for _, node := range l.primaries() {
		fields, err := node.info(ctx, "persistence", "replication")
		switch {
		case err != nil:
			volatile = volatile || s.Volatile()
		case fields["role"] == "master" && fields["aof_enabled"] == "0" &&
			onlineReplicas(fields) == 0:
			volatile = true
		}
	}
	s.volatile.Store(volatile)
}
