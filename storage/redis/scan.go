package redis

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redis/rueidis"

	"github.com/shoalmq/shoal/internal/base/redisconn"
)

// scanScript returns entries of one Space in order. KEYS are its sorted set, its values, its
// digests, and the bodies. ARGV are the first key as for ZRANGEBYLEX, the greatest number of
// entries, and the bytes after which to stop. The result is 1 if more entries may follow, and then
// the key, the value and the body of each entry.
//
// KEYS[5] is the probe key. A replica refuses to write it, and must not answer: it may be behind.
var scanScript = newScript(`
local answer = redis.pcall('SET', KEYS[5], '', 'XX')
if type(answer) == 'table' and string.find(answer.err or '', 'READONLY', 1, true) then
  return answer
end
local keys = redis.call('ZRANGEBYLEX', KEYS[1], ARGV[1], '+', 'LIMIT', 0, ARGV[2])
local result, left = {#keys == tonumber(ARGV[2]) and 1 or 0}, tonumber(ARGV[3])
if #keys == 0 then return result end
local digests = redis.call('HMGET', KEYS[3], unpack(keys))
for i, key in ipairs(keys) do
  if left <= 0 then
    result[1] = 1
    break
  end
  local value = redis.call('HMGET', KEYS[2], key)[1]
  local body = digests[i] and redis.call('HMGET', KEYS[4], digests[i])[1]
  result[3 * i - 1], result[3 * i], result[3 * i + 1] = key, value, body or (not digests[i] and '')
  left = left - #(value or '') - #(body or '')
end
return result`)

// Many calls of Scan want only one entry or a page. So the first batch is small, and each further
// one is scanGrowth times as large, up to a limit.
const (
	firstScanEntries, maxScanEntries = 64, 512
	firstScanBytes, maxScanBytes     = 4 << 10, 1 << 20
	scanGrowth                       = 8
)

// Scan implements shoal.Storage. It reads the entries in batches. Entries that are written or
// deleted during the Scan may be passed or not. fn may call any method of s.
func (s *Store) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	start := "-"
	if len(from) > 0 {
		start = "[" + string(from)
	}
	for entries, size := firstScanEntries, firstScanBytes; ; {
		list, more, err := s.read(ctx, space, start, entries, size)
		if err != nil {
			return fmt.Errorf("redis: scan: space %q: %w", space, err)
		}
		for _, e := range list {
			if err := ctx.Err(); err != nil {
				return fmt.Errorf("redis: scan: space %q: %w", space, err)
			}
			if e.value == nil {
				continue // the server has evicted it
			}
			if err := fn([]byte(e.key), e.value); err != nil {
				return err
			}
		}
		if !more {
			return nil
		}
		start = "(" + list[len(list)-1].key
		entries, size = min(scanGrowth*entries, maxScanEntries), min(scanGrowth*size, maxScanBytes)
	}
}

// entry is an entry that was read. Its value is nil if a part of it is missing.
type entry struct {
	key   string
	value []byte
}

// read returns one batch, and whether more entries may follow.
func (s *Store) read(ctx context.Context, space, start string, entries, size int,
) (list []entry, more bool, err error) {
	if err := ctx.Err(); err != nil {
		return nil, false, err
	}
	client, err := s.use()
	if err != nil {
		return nil, false, err
	}
	tag := s.tag(space)
	result, err := s.runScan(ctx, client, tag, rueidis.LuaExec{
		Keys: []string{
			tag + orderSuffix, tag + entriesSuffix, tag + digestsSuffix, s.bodiesKey(client, tag),
			tag + probeSuffix,
		},
		Args: []string{start, strconv.Itoa(entries), strconv.Itoa(size)},
	})
	if err != nil {
		return nil, false, s.closedOr(err)
	}
	for fields := range slices.Chunk(result[1:], 3) {
		var e entry
		e.key, err = fields[0].ToString()
		if err != nil {
			return nil, false, err
		}
		value, noValue := fields[1].ToString()
		body, noBody := fields[2].ToString()
		if noValue == nil && noBody == nil {
			e.value = append(append(make([]byte, 0, len(value)+len(body)), value...), body...)
		}
		list = append(list, e)
	}
	flag, err := result[0].AsInt64()
	return list, flag == 1, err
}

// runScan calls scanScript for the Space with a tag, wherever that is.
func (s *Store) runScan(ctx context.Context, client *redisconn.Client, tag string,
	call rueidis.LuaExec,
) (result []rueidis.RedisMessage, err error) {
	r := retries{store: s, client: client, began: time.Now(), limit: scanPatience}
	for err == nil {
		a := s.attemptAt(tag)
		if a.err == nil {
			result, a.err = scanScript.runOne(ctx, a.shard.Client, call).ToArray()
		}
		if a.err == nil {
			return result, nil
		}
		err = r.allow(ctx, a)
	}
	return nil, err
}

// keysBatch is the approximate number of keys that the server examines for one SCAN.
const keysBatch = "1000"

// Spaces implements shoal.FencedStorage. It scans all keys of the database, including those of
// other programs, which takes about a second for each million keys. If slots have moved meanwhile,
// it starts again, since a Space may have gone to a server that was scanned already.
func (s *Store) Spaces(ctx context.Context, prefix string, fn func(space string) error) error {
	client, err := s.use()
	for scanned := new(layout); err == nil; {
		err = s.updateLayout(ctx, client, "")
		if err != nil {
			break
		}
		l := s.layout.Load()
		if slices.Equal(l.ranges, scanned.ranges) {
			return nil
		}
		for addr, node := range l.primaries() {
			if err := s.spacesOn(ctx, addr, node, prefix, fn); err != nil {
				return err
			}
		}
		scanned = l
	}
	return fmt.Errorf("redis: spaces: %w", s.closedOr(err))
}

// spacesOn is Spaces for one server.
func (s *Store) spacesOn(ctx context.Context, addr string, node server, prefix string,
	fn func(space string) error,
) error {
	before := s.prefix + "{"
	pattern := glob(before+escape(prefix)) + "*" + glob("}"+orderSuffix)
	return s.scanKeys(ctx, addr, node, pattern, func(keys []string) error {
		for _, key := range keys {
			name := strings.TrimSuffix(strings.TrimPrefix(key, before), "}"+orderSuffix)
			if err := fn(unescape(name)); err != nil {
				return err
			}
		}
		return nil
	})
}

// scanKeys calls fn for each batch of the keys of one server that match a pattern.
func (s *Store) scanKeys(ctx context.Context, addr string, node server, pattern string,
	fn func(keys []string) error,
) error {
	for cursor := uint64(0); ; {
		part, err := node.ask(ctx, "SCAN", strconv.FormatUint(cursor, 10), "MATCH", pattern,
			"COUNT", keysBatch).AsScanEntry()
		if err != nil {
			return fmt.Errorf("redis: list the keys of %s: %w", addr, s.closedOr(err))
		}
		if err := fn(part.Elements); err != nil {
			return err
		}
		cursor = part.Cursor
		if cursor == 0 {
			return nil
		}
	}
}

// unescape is the inverse function of escape.
func unescape(name string) string {
	return strings.NewReplacer("%7d", "}", "%25", "%").Replace(name)
}

// glob escapes the special characters of a pattern.
func glob(text string) string {
	return strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`, "]", `\]`).Replace(text)
}
