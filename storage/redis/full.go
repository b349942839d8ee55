package redis

import (
	"context"

	"github.com/redis/rueidis"
)

// A server that has reached its maxmemory refuses all writes that need memory. But a client can
// empty its queue only if the broker may write that it is connected, and which messages it was
// sent. Redis lets a script finish whose first write was a deletion. So a Store begins with one
// when the server is full, and tells the broker, which then refuses further messages.

// reserve is how many bytes a Store writes to a server that is full, before its calls fail. It is
// more than a broker may have accepted and not written yet when it learns of that.
const reserve = 128 << 20

// probe sets the variable full. KEYS[1] does not exist, so the command changes nothing.
const probe = `
local answer = redis.pcall('SET', KEYS[1], '', 'XX')
local full = type(answer) == 'table' and string.find(answer.err or '', 'OOM', 1, true) and 1 or 0
`

var probeScript = newScript(probe + `return full`)

// Full implements shoal.FullTeller. It asks the server only if that was full before.
func (s *Store) Full(ctx context.Context) bool {
	s.mu.RLock()
	key, client := s.fullAt, s.client
	s.mu.RUnlock()
	if key == "" || client == nil {
		return false
	}
	full, err := probeScript.run(ctx, client, []rueidis.LuaExec{{Keys: []string{key}}})[0].AsInt64()
	if err != nil || full == 1 {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fullAt, s.overLimit = "", 0
	return false
}

// wroteToFull records that a call with a probe key has found its server full.
func (s *Store) wroteToFull(key string, bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fullAt = key
	s.overLimit += bytes
}

// hasReserve reports whether the Store may write to a server that is full.
func (s *Store) hasReserve() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.overLimit < reserve
}
