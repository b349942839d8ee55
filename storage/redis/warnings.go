package redis

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// A server can become unsafe after Open: it restarts, or somebody changes its policy. So a Store
// keeps reading the INFO of its primaries.

const warningsInterval = 2 * time.Second

// Warnings implements shoal.StorageWarner. It names the primaries that evict keys or do not say so,
// and those whose append-only file may have a partial write.
func (s *Store) Warnings() []string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.Clone(s.warnings)
}

// watchServers keeps the warnings up to date until the Store is closed. A server that does not
// answer keeps its last ones.
func (s *Store) watchServers() {
	var last map[string][]string
	for more := true; more; more = syncx.Sleep(s.life, warningsInterval) {
		now := make(map[string][]string)
		free := int64(math.MaxInt64)
		for addr, node := range s.layout.Load().primaries() {
			fields, err := node.info(s.life, "memory", "persistence")
			if err != nil && !lacksCommand(err) {
				now[addr] = last[addr]
				free = min(free, s.FreeMemory())
				continue
			}
			now[addr] = s.warningsOf(s.life, addr, node, fields)
			free = min(free, freeMemoryIn(fields))
		}
		s.freeMemory.Store(&free)
		last = now
		all := slices.Concat(slices.Collect(maps.Values(now))...)
		slices.Sort(all)
		s.mu.Lock()
		s.warnings = all
		s.mu.Unlock()
		s.checkPrimaries(s.life, s.layout.Load())
	}
}

func (s *Store) warningsOf(ctx context.Context, addr string, node server, fields map[string]string,
) (warnings []string) {
	if text := policyAdvice(addr, fields["maxmemory_policy"]); text != "" && !s.eviction {
		warnings = append(warnings, text)
	}
	if text := node.fileWarning(ctx, addr, fields); text != "" {
		warnings = append(warnings, text)
	}
	return warnings
}
