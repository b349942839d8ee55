package redis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/redis/rueidis"

	"github.com/shoalmq/shoal"
)

// ErrOvertaken is returned if the server has already received a later call for the same Space, and,
// from CommitFenced, with the same Fence. Nothing was written to that Space.
var ErrOvertaken = errors.New("redis: overtaken by a later commit")

// fencedScript applies operations to one Space, unless it was written with a greater Fence. KEYS
// are the names of its sorted set, of its hash, and of the string with its last Fence and the
// number of the last call. ARGV are the Fence and the number of this call, how many milliseconds
// the Fence of an empty Space is kept, and three arguments for each operation. Fences and numbers
// have a fixed number of digits, so they can be compared as strings.
const fencedScript = `
local order, entries, fence = KEYS[1], KEYS[2], KEYS[3]
local had = redis.call('GET', fence)
if had then
  local last = string.sub(had, 1, 40)
  if last > ARGV[1] then return 1 end
  if last == ARGV[1] and string.sub(had, 41) > ARGV[2] then return 2 end
end
local first = 4
` + applyOps + `
if redis.call('EXISTS', entries) == 1 then
  redis.call('SET', fence, ARGV[1] .. ARGV[2])
else
  redis.call('SET', fence, ARGV[1] .. ARGV[2], 'PX', ARGV[3])
end
return 0`

// The results of the script.
const (
	fenceKept  = 0
	fenceStale = 1
)

// CommitFenced implements shoal.FencedStorage. Each call has a number, so that Redis can refuse
// a call that arrives after a later one.
func (s *Store) CommitFenced(ctx context.Context, ops []shoal.Op,
	fences map[string]shoal.Fence,
) (stale []string, err error) {
	client, err := s.use()
	if err != nil {
		return nil, fmt.Errorf("redis: commit: %w", err)
	}
	calls, err := s.collect(ops)
	if err != nil {
		return nil, fmt.Errorf("redis: commit: %w", err)
	}
	if err := ctx.Err(); err != nil {
		return nil, fmt.Errorf("redis: commit: %w", err)
	}
	var plain []call
	var scripts []rueidis.LuaExec
	var spaces []string
	number, keep := digits(s.calls.Add(1)), strconv.FormatInt(shoal.FenceTime.Milliseconds(), 10)
	add := func(c call, f shoal.Fence) {
		order, entries := s.keys(c.space)
		fence := strings.TrimSuffix(order, orderSuffix) + ":fence"
		args := append([]string{digits(f.Epoch) + digits(f.Step), number, keep}, c.args...)
		scripts, spaces = append(scripts, rueidis.LuaExec{
			Keys: []string{order, entries, fence},
			Args: args,
		}), append(spaces, c.space)
	}
	left := maps.Clone(fences)
	for _, c := range calls {
		f, fenced := fences[c.space]
		if !fenced {
			plain = append(plain, c)
			continue
		}
		delete(left, c.space)
		add(c, f)
	}
	for _, space := range slices.Sorted(maps.Keys(left)) {
		if space == "" {
			return nil, errors.New("redis: commit: a fence for a space without a name")
		}
		add(call{space: space}, left[space])
	}
	if err := s.commit(ctx, client, plain); err != nil || len(scripts) == 0 {
		return nil, err
	}
	for i, result := range fencedCommit.run(ctx, client, scripts) {
		code, err := result.AsInt64()
		switch {
		case err != nil:
			return nil, fmt.Errorf("redis: commit: space %q: %w", spaces[i], s.closedOr(err))
		case code == fenceStale:
			stale = append(stale, spaces[i])
		case code != fenceKept:
			return nil, fmt.Errorf("redis: commit: space %q: %w", spaces[i], ErrOvertaken)
		}
	}
	return stale, nil
}

// digits returns a number with 20 digits, which is enough for every uint64.
func digits(n uint64) string { return fmt.Sprintf("%020d", n) }

// keysBatch is the approximate number of keys that the server examines for one response to Spaces.
const keysBatch = 1000

// Spaces implements shoal.FencedStorage. It scans all keys of the database, including those of
// other programs, which takes about a second for each million keys.
func (s *Store) Spaces(ctx context.Context, prefix string, fn func(space string) error) error {
	client, err := s.use()
	if err != nil {
		return fmt.Errorf("redis: spaces: %w", err)
	}
	before := s.prefix + "{"
	pattern := glob(before+escape(prefix)) + "*" + glob("}"+orderSuffix)
	nodes, err := primaries(ctx, client)
	if err != nil {
		return fmt.Errorf("redis: spaces: %w", s.closedOr(err))
	}
	for addr, node := range nodes {
		for cursor := uint64(0); ; {
			scan := node.B().Scan().Cursor(cursor).Match(pattern).Count(keysBatch).Build()
			part, err := node.Do(ctx, scan).AsScanEntry()
			if err != nil {
				return fmt.Errorf("redis: spaces: server %s: %w", addr, s.closedOr(err))
			}
			for _, key := range part.Elements {
				name := strings.TrimSuffix(strings.TrimPrefix(key, before), "}"+orderSuffix)
				if err := fn(unescape(name)); err != nil {
					return err
				}
			}
			if cursor = part.Cursor; cursor == 0 {
				break
			}
		}
	}
	return nil
}

// unescape is the inverse function of escape.
func unescape(name string) string {
	return strings.NewReplacer("%7d", "}", "%25", "%").Replace(name)
}

// glob escapes the special characters of a pattern.
func glob(text string) string {
	return strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`, "]", `\]`).Replace(text)
}
