package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/shoalmq/shoal/internal/base/redisconn"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Redis confirms a write before its replicas have it, and any of them may become the next primary.
// So a commit ends with WAIT for all replicas that are up. A replica is up from the time at which
// it confirms a write promptly, until it has confirmed none for replicaGrace.
//
// A commit whose WAIT falls short is repeated, and never returns just because fewer replicas count
// by then. The missing replica may have become the primary, and the repetition goes there.

const (
	// replicaGrace is less than the time after which a node refuses messages.
	replicaGrace = 2 * time.Second
	waitTimeout  = 500 * time.Millisecond // of the WAIT in a commit
	countTimeout = 250 * time.Millisecond // of the WAIT that looks for further replicas
	// syncTimeout is that of WAITAOF. With appendfsync everysec, a server needs up to a second.
	syncTimeout   = 2 * time.Second
	countInterval = time.Second
	// syncRetryTime is how long Sync does without servers that do not write their log to disk.
	syncRetryTime = time.Minute
	// defaultReplicas is more than a primary has.
	defaultReplicas = 64
)

var (
	errReplicasBehind = errors.New("a replica has not confirmed the write in time")
	errReplicaLost    = fmt.Errorf("%w, and no longer counts", errReplicasBehind)
)

// WithReplicas sets the maximum number of replicas of a primary that a commit waits for. By default
// it waits for all that are up. With 0 it waits for none, and a failover may lose confirmed data.
func WithReplicas(most int) Option { return func(s *Store) { s.maxReplicas = max(most, 0) } }

// replicas counts the replicas of a primary that are up.
type replicas struct {
	counted chan struct{} // closed when the first count is known, or has failed
	// forbidden is set while the primary may have replicas, and refuses WAIT.
	forbidden atomic.Bool

	mu         sync.Mutex
	up         int
	shortSince time.Time // since when no WAIT has reached up; zero if the last one has
	lostAt     time.Time // when the primary has lost its last replica
	// Until limitedUntil, only onDisk servers confirm that a write is on disk, the primary
	// included.
	onDisk       int
	limitedUntil time.Time
}

// await returns the number of replicas that are up, once it is known.
func (r *replicas) await(ctx context.Context) (int, error) {
	select {
	case <-r.counted:
		return r.count(), nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (r *replicas) isCounted() bool {
	select {
	case <-r.counted:
		return true
	default:
		return false
	}
}

func (r *replicas) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.up
}

// isIsolated reports whether the primary has just lost all its replicas; see kv.RefuseIsolated.
func (r *replicas) isIsolated() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.up == 0 && time.Since(r.lostAt) < kv.IsolationLimit
}

// confirm judges the result of a WAIT for want replicas, in a commit that started at some time.
func (r *replicas) confirm(result rueidis.RedisResult, want int, began time.Time) error {
	got, err := result.AsInt64()
	if result.NonRedisError() != nil {
		return err
	}
	r.noteWait(err)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case int(got) >= want:
		r.shortSince = time.Time{}
		return nil
	case r.forbidden.Load():
		r.up = 0
	case r.shortSince.IsZero():
		r.shortSince = began
	case time.Since(r.shortSince) >= replicaGrace:
		r.up = min(r.up, int(got))
		r.shortSince = time.Time{}
		if r.up == 0 {
			r.lostAt = time.Now()
		}
		return errors.Join(errReplicaLost, err)
	}
	return errors.Join(errReplicasBehind, err)
}

// noteWait records whether the result of a WAIT shows that the command is allowed.
func (r *replicas) noteWait(err error) {
	switch {
	case err == nil:
		r.forbidden.Store(false)
	case lacksCommand(err) && strings.Contains(strings.ToLower(err.Error()), "wait"):
		r.forbidden.Store(true)
	}
}

// countReplicas looks for further replicas of a primary until ctx ends.
func (s *Store) countReplicas(ctx context.Context, p *primary) {
	counted := sync.OnceFunc(func() { close(p.replicas.counted) })
	defer counted()
	replicationID := ""
	for more, first := s.maxReplicas > 0, true; more; more = syncx.Sleep(ctx, countInterval) {
		if on, err := s.shardNamed(p.name); err == nil && on.tag != "" {
			info := on.replicationInfo(ctx)
			// A replica that is promoted keeps the ID of its primary as its second one.
			if replicationID != "" && info["master_replid2"] == replicationID {
				s.followPromoted(p, onlineReplicas(info))
			}
			replicationID = cmp.Or(info["master_replid"], replicationID)
			up := on.replicasUp(ctx, info, s.maxReplicas, first)
			first = false
			p.replicas.mu.Lock()
			p.replicas.up = max(p.replicas.up, up)
			p.replicas.mu.Unlock()
		}
		counted()
	}
}

// followPromoted is called when the address of a primary leads to its former replica. Commits then
// need not wait for replicaGrace to learn that this has fewer replicas. But they must no longer go
// to the old primary, which would confirm them.
func (s *Store) followPromoted(p *primary, online int) {
	client, err := s.use()
	if err != nil {
		return
	}
	client.Reconnect()
	p.replicas.mu.Lock()
	defer p.replicas.mu.Unlock()
	p.replicas.up = min(p.replicas.up, online)
	p.replicas.lostAt = time.Time{} // that was the old primary
}

// replicationInfo returns the fields of INFO replication, or nil if the server does not tell.
func (n server) replicationInfo(ctx context.Context) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, replicaGrace)
	defer cancel()
	info, _ := n.info(ctx, "replication") // WAIT can count the replicas without it
	return info
}

func onlineReplicas(info map[string]string) (online int) {
	for _, value := range info {
		if strings.Contains(value, ",state=online,") {
			online++
		}
	}
	return online
}

// replicasUp returns how many replicas confirm a write promptly, up to most. At first it also
// counts those that INFO shows as online, since they may just be busy. It returns 0 if INFO shows
// no more than are counted already, and if WAIT is forbidden.
func (on shard) replicasUp(ctx context.Context, info map[string]string, most int, first bool) int {
	ctx, cancel := context.WithTimeout(ctx, replicaGrace)
	defer cancel()
	trusted := first && info != nil
	if info != nil {
		most = min(most, onlineReplicas(info))
	}
	if most <= on.replicas.count() {
		return 0
	}
	got, err := on.markAndWait(ctx, "WAIT", strconv.Itoa(most), milliseconds(countTimeout)).AsInt64()
	on.replicas.noteWait(err)
	if err == nil && trusted {
		return most
	}
	return min(int(got), most)
}

// markScript writes the key in KEYS, and leaves nothing behind. The first deletion lets a full
// server accept it; see full.go.
var markScript = newScript(`
redis.call('UNLINK', KEYS[1])
redis.call('SET', KEYS[1], '')
redis.call('UNLINK', KEYS[1])
return 0`)

// markAndWait makes a write, and returns the result of a WAIT or WAITAOF for it. That also covers
// all earlier writes to the server, on any connection.
func (n server) markAndWait(ctx context.Context, wait ...string) rueidis.RedisResult {
	mark := rueidis.LuaExec{Keys: []string{n.tag + markSuffix}}
	results := markScript.run(ctx, n.Client, []rueidis.LuaExec{mark}, wait...)
	for errors.Is(results[1].Error(), redisconn.ErrReconnect) {
		results = markScript.run(ctx, n.Client, []rueidis.LuaExec{mark}, wait...)
	}
	if results[0].Error() != nil {
		return results[0]
	}
	return results[1]
}

// Sync implements shoal.Syncer with WAITAOF, for the primary and the replicas that are up. It does
// not wait for servers that lack this command or have appendonly set to no.
func (s *Store) Sync(ctx context.Context, name string) error {
	on, err := s.shardNamed(name)
	if err == nil {
		err = on.sync(ctx)
	}
	if err != nil {
		return fmt.Errorf("redis: sync: %w", s.closedOr(err))
	}
	return nil
}

func (on shard) sync(ctx context.Context) error {
	r := &on.replicas
	want := r.serversOnDisk()
	if want == 0 || on.tag == "" {
		return nil
	}
	got, err := on.markAndWait(ctx, "WAITAOF", "1", strconv.Itoa(want-1), milliseconds(syncTimeout)).
		AsIntSlice() // the primary, and the replicas
	switch {
	case lacksCommand(err), answers(err, "appendonly is disabled"):
		r.limitOnDisk(0)
		return nil
	case err != nil:
		return err
	case len(got) != 2 || got[0] == 0:
		return errors.New("the server has not written its log to disk in time; check appendfsync")
	case int(got[1]) < want-1:
		r.limitOnDisk(1 + int(got[1]))
		return errReplicasBehind
	}
	return nil
}

func lacksCommand(err error) bool {
	return answers(err, "unknown command") || answers(err, "NOPERM")
}

// serversOnDisk returns how many servers can confirm that a write is on disk.
func (r *replicas) serversOnDisk() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Now().Before(r.limitedUntil) {
		return min(r.onDisk, 1+r.up)
	}
	return 1 + r.up
}

func (r *replicas) limitOnDisk(servers int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.onDisk = servers
	r.limitedUntil = time.Now().Add(syncRetryTime)
}
