package redis

import (
	"context"
	"math"
	"strconv"
	"sync"

	"github.com/redis/rueidis"
)

// A server that has reached its maxmemory refuses all writes that need memory. But a client can
// empty its queue only if the broker may write that it is connected, and which messages it was
// sent. Redis lets a script finish whose first write was a deletion. So a Store starts with one
// when the server is full, and tells the broker. The broker then refuses further messages, and
// later also new sessions and subscriptions. The Store itself refuses nothing: the broker's writes
// have an order, so a write that fails would stop those that make space.

// probe sets the variable full. KEYS[1] does not exist, so the command changes nothing.
const probe = `
local answer = redis.pcall('SET', KEYS[1], '', 'XX')
local full = type(answer) == 'table' and string.find(answer.err or '', 'OOM', 1, true) and 1 or 0
`

var probeScript = newScript(probe + `return full`)

// memory is what a Store knows of the memory of a primary.
type memory struct {
	mu sync.Mutex
	// fullAt is the probe key with which a call has found the server full, or "".
	fullAt string
}

// Full implements shoal.FullTeller. It reports whether any server is full.
func (s *Store) Full(ctx context.Context) (full bool) {
	if l := s.layout.Load(); l != nil {
		for name := range l.shards {
			full = s.ShardFull(ctx, name) || full
		}
	}
	return full
}

// FreeMemory implements shoal.MemoryTeller, for the server that has the least left.
func (s *Store) FreeMemory() int64 {
	if free := s.freeMemory.Load(); free != nil {
		return *free
	}
	return math.MaxInt64 / 2 // there may be a limit, which must not be guessed too low
}

// freeMemoryIn returns FreeMemory for the answer of one server to INFO.
func freeMemoryIn(fields map[string]string) int64 {
	most, _ := strconv.ParseInt(fields["maxmemory"], 10, 64) // 0 if the server does not tell
	used, _ := strconv.ParseInt(fields["used_memory"], 10, 64)
	if most == 0 {
		return math.MaxInt64
	}
	return most - used
}

// ShardFull implements shoal.ShardedStorage. It asks the server only if that was full before.
func (s *Store) ShardFull(ctx context.Context, name string) bool {
	on, err := s.shardNamed(name)
	if err != nil {
		return false
	}
	m := &on.memory
	m.mu.Lock()
	key := m.fullAt
	m.mu.Unlock()
	if key == "" {
		return false
	}
	full, err := probeScript.runOne(ctx, on.Client, rueidis.LuaExec{Keys: []string{key}}).AsInt64()
	if full == 1 || err != nil && !isMoved(err) && !isMoving(err) { // else the next commit tells
		return true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fullAt = ""
	return false
}

// wroteToFull records that a call with a probe key has found the server full.
func (m *memory) wroteToFull(key string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fullAt = key
}
