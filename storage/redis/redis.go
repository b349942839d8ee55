package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/redisurl"
)

// ErrNotOpen is returned by Commit and Scan before Store.Open.
var ErrNotOpen = errors.New("redis: not open")

// Store stores entries in Redis. Create one with [Open]. All methods may be called
// concurrently.
type Store struct {
	url     string
	prefix  string
	changes []func(*rueidis.ClientOption)
	calls   atomic.Uint64 // the number of the last call that writes
	// eviction accepts a server that evicts keys.
	eviction bool

	mu     sync.RWMutex // guards the fields below; held only for a short time
	client rueidis.Client
	advice []string
	closed bool
	// failed has the keys that make failed calls of Commit void; see late.go.
	failed []string
}

// Option is an option of [Open].
type Option func(*Store)

// WithPrefix sets the prefix of all keys in Redis. Default "shoal:".
func WithPrefix(prefix string) Option { return func(s *Store) { s.prefix = prefix } }

// WithClientOption changes the options of the Redis client after the URL was parsed, such as
// credentials, TLS and timeouts.
func WithClientOption(change func(*rueidis.ClientOption)) Option {
	return func(s *Store) { s.changes = append(s.changes, change) }
}

// Open returns a Store for the given URL; see the package documentation. It does no I/O; the
// broker calls the method [Store.Open] when it starts. That method also returns an error if the
// URL is invalid.
func Open(url string, opts ...Option) *Store {
	s := &Store{url: url, prefix: "shoal:"}
	s.calls.Store(uint64(time.Now().UnixNano())) // greater than the numbers of earlier processes
	for _, o := range opts {
		o(s)
	}
	return s
}

// commitScript applies operations to one Space. KEYS are the names of its sorted set, of its hash,
// and of the key that makes this call void. ARGV has three arguments for each operation.
const commitScript = `
if redis.call('EXISTS', KEYS[3]) == 1 then return 0 end
local order, entries = KEYS[1], KEYS[2]
local first = 1
` + applyOps + `
return 1`

// applyOps applies the operations in ARGV, which begin at the index first.
const applyOps = `
for i = first, #ARGV, 3 do
  local what, key = ARGV[i], ARGV[i + 1]
  if what == 'put' then
    redis.call('ZADD', order, 0, key)
    redis.call('HSET', entries, key, ARGV[i + 2])
  elseif what == 'delete' then
    redis.call('ZREM', order, key)
    redis.call('HDEL', entries, key)
  else
    redis.call('UNLINK', order, entries)
  end
end`

// loadingTime is how long Open waits for a server that is loading its data. loadingLook is the
// pause between two attempts.
const (
	loadingTime = 30 * time.Second
	loadingLook = 100 * time.Millisecond
)

// Open implements shoal.Opener. It connects to the server. If the server has just started and
// is still loading its data, Open waits.
func (s *Store) Open(ctx context.Context) error {
	option, err := redisurl.Parse(s.url)
	if err != nil {
		return fmt.Errorf("redis: the URL cannot be read; %w", err)
	}
	option.DisableCache = true // entries are read only once
	for _, change := range s.changes {
		change(&option)
	}
	client, err := connect(ctx, option)
	for began := time.Now(); err != nil && strings.Contains(err.Error(),
		"LOADING") && ctx.Err() == nil && time.Since(began) < loadingTime; {
		select {
		case <-time.After(loadingLook):
		case <-ctx.Done():
		}
		client, err = connect(ctx, option)
	}
	if err != nil {
		return err
	}
	advice, err := s.check(ctx, client)
	if err != nil {
		client.Close()
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.client != nil {
		client.Close()
		return fmt.Errorf("redis: open: %w", errors.New("already open, or closed"))
	}
	s.client, s.advice = client, advice
	return nil
}

func connect(ctx context.Context, option rueidis.ClientOption) (rueidis.Client, error) {
	client, err := rueidis.NewClient(option)
	if err != nil {
		return nil, fmt.Errorf("redis: connect to %s: %w", strings.Join(option.InitAddress, ", "),
			err)
	}
	if err := client.Do(ctx, client.B().Ping().Build()).Error(); err != nil {
		client.Close()
		return nil, fmt.Errorf("redis: ping %s: %w", strings.Join(option.InitAddress, ", "), err)
	}
	return client, nil
}

// Close implements shoal.Storage. Calls in progress fail. It may be called more than once.
func (s *Store) Close() error {
	s.mu.Lock()
	client := s.client
	s.client, s.closed = nil, true
	s.mu.Unlock()
	if client != nil {
		client.Close()
	}
	return nil
}

// Shared implements shoal.SharedStorage.
func (s *Store) Shared() bool { return true }

func (s *Store) use() (rueidis.Client, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	switch {
	case s.closed:
		return nil, shoal.ErrStorageClosed
	case s.client == nil:
		return nil, ErrNotOpen
	}
	return s.client, nil
}

// Commit implements shoal.Storage.
func (s *Store) Commit(ctx context.Context, ops []shoal.Op) error {
	client, err := s.use()
	if err != nil {
		return fmt.Errorf("redis: commit: %w", err)
	}
	calls, err := s.collect(ops)
	if err != nil {
		return fmt.Errorf("redis: commit: %w", err)
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("redis: commit: %w", err)
	}
	return s.commit(ctx, client, calls)
}

// commit applies the operations on Spaces without a Fence.
func (s *Store) commit(ctx context.Context, client rueidis.Client, calls []call) error {
	if len(calls) == 0 {
		return nil
	}
	if err := s.voidFailed(ctx, client); err != nil {
		return fmt.Errorf("redis: commit: %w", s.closedOr(err))
	}
	number := digits(s.calls.Add(1))
	scripts, voids := make([]rueidis.LuaExec, len(calls)), make([]string, len(calls))
	for i, c := range calls {
		order, entries := s.keys(c.space)
		voids[i] = voidKey(order, number)
		scripts[i] = rueidis.LuaExec{Keys: []string{order, entries, voids[i]}, Args: c.args}
	}
	run := s.runEach
	if len(calls) > 1 && client.Mode() != rueidis.ClientModeCluster {
		run = s.runTogether
	}
	if err := run(ctx, client, scripts); err != nil {
		s.fail(err, voids)
		return fmt.Errorf("redis: commit: %w", s.closedOr(err))
	}
	return nil
}

func (s *Store) runEach(ctx context.Context, client rueidis.Client,
	scripts []rueidis.LuaExec,
) error {
	for _, result := range plainCommit.run(ctx, client, scripts) {
		if err := applied(result.AsInt64()); err != nil {
			return err
		}
	}
	return nil
}

// runTogether is runEach in one transaction, so that a broker that is killed leaves no half of it.
// A Redis Cluster has no transactions on several Spaces.
func (s *Store) runTogether(ctx context.Context, client rueidis.Client,
	scripts []rueidis.LuaExec,
) error {
	return client.Dedicated(func(c rueidis.DedicatedClient) error {
		cmds := []rueidis.Completed{c.B().Multi().Build()}
		for _, x := range scripts {
			cmds = append(cmds, c.B().Eval().Script(commitScript).Numkeys(int64(len(x.Keys))).
				Key(x.Keys...).Arg(x.Args...).Build())
		}
		cmds = append(cmds, c.B().Exec().Build())
		results := c.DoMulti(ctx, cmds...)
		done, err := results[len(results)-1].ToArray()
		for i := range done {
			if err == nil {
				err = applied(done[i].AsInt64())
			}
		}
		return err
	})
}

// applied returns an error if the result of commitScript says that the call was void.
func applied(result int64, err error) error {
	if err == nil && result == 0 {
		return ErrOvertaken
	}
	return err
}

// call has the operations on one Space, with three arguments of the script for each.
type call struct {
	space string
	args  []string
}

// collect groups operations by Space, and keeps their order.
func (s *Store) collect(ops []shoal.Op) (calls []call, err error) {
	places := make(map[string]int)
	for i := range ops {
		op := &ops[i]
		if err := op.Check(); err != nil {
			return nil, fmt.Errorf("space %q: %w", op.Space, err)
		}
		at, known := places[op.Space]
		if !known {
			at = len(calls)
			places[op.Space] = at
			calls = append(calls, call{space: op.Space})
		}
		what := "put"
		switch {
		case op.Key == nil:
			what = "drop"
		case op.Value == nil:
			what = "delete"
		}
		calls[at].args = append(calls[at].args, what, string(op.Key), string(op.Value))
	}
	return calls, nil
}

// scanBatch is the number of entries that Scan reads at a time.
const scanBatch = 128

// Scan implements shoal.Storage. It reads the entries in batches. Entries that are written or
// deleted during the Scan may be passed or not. fn may call any method of s.
func (s *Store) Scan(ctx context.Context, space string, from []byte,
	fn func(key, value []byte) error,
) error {
	order, entries := s.keys(space)
	start := "-"
	if len(from) > 0 {
		start = "[" + string(from)
	}
	for {
		keys, values, err := s.read(ctx, order, entries, start)
		if err != nil {
			return fmt.Errorf("redis: scan: space %q: %w", space, err)
		}
		for i, key := range keys {
			if err := ctx.Err(); err != nil {
				return fmt.Errorf("redis: scan: space %q: %w", space, err)
			}
			if values[i] == nil {
				continue // it was deleted in the meantime
			}
			if err := fn([]byte(key), values[i]); err != nil {
				return err
			}
		}
		if len(keys) < scanBatch {
			return nil
		}
		start = "(" + keys[len(keys)-1]
	}
}

// read returns up to scanBatch entries in order. If an entry has just been deleted, its value is
// nil.
func (s *Store) read(ctx context.Context, order, entries,
	start string,
) (keys []string, values [][]byte, err error) {
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}
	client, err := s.use()
	if err != nil {
		return nil, nil, err
	}
	keys, err = client.Do(ctx, client.B().Zrangebylex().Key(order).Min(start).Max("+").Limit(0,
		scanBatch).Build()).AsStrSlice()
	if err != nil || len(keys) == 0 {
		return nil, nil, s.closedOr(err)
	}
	list, err := client.Do(ctx, client.B().Hmget().Key(entries).Field(keys...).Build()).ToArray()
	if err != nil {
		return nil, nil, s.closedOr(err)
	}
	values = make([][]byte, len(list))
	for i := range list {
		if list[i].IsNil() {
			continue
		}
		text, err := list[i].ToString()
		if err != nil {
			return nil, nil, err
		}
		values[i] = append([]byte{}, text...)
	}
	return keys, values, nil
}

// closedOr returns shoal.ErrStorageClosed if that is the cause of err, and otherwise err.
func (s *Store) closedOr(err error) error {
	if err == nil {
		return nil
	}
	if _, closed := s.use(); closed != nil && errors.Is(err, rueidis.ErrClosing) {
		return closed
	}
	return err
}

// keys returns the names of the sorted set and of the hash of a Space. In a Redis Cluster, the part
// in braces determines the server. It must not be empty, and must not contain a closing brace.
func (s *Store) keys(space string) (order, entries string) {
	tag := s.prefix + "{" + escape(space) + "}"
	return tag + orderSuffix, tag + ":entries"
}

const orderSuffix = ":order"

func escape(space string) string {
	var name strings.Builder
	for i := range len(space) {
		if c := space[i]; c == '}' || c == '%' {
			fmt.Fprintf(&name, "%%%02x", c)
		} else {
			name.WriteByte(c)
		}
	}
	return name.String()
}
