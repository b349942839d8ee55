package redis

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/shoalmq/shoal/internal/base/redisconn"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// While a slot moves, Redis refuses every script for it, because some keys of a Space never exist.
// That usually takes milliseconds, so a call tries again, and then follows the slot. But a slot may
// be large, or stay open because the move was interrupted. So a call with a Fence gives up soon,
// and the slot then counts as a shard of its own: the node goes on with the other slots.

const (
	// slotPatience is how long a call with a Fence waits for a slot that moves.
	slotPatience = 200 * time.Millisecond
	// replicaPatience is how long a call waits for an address to lead to the new primary, and
	// replicaPause the pause between its attempts.
	replicaPatience = 2 * time.Second
	replicaPause    = 100 * time.Millisecond
	// scanPatience and commitPatience are how long any call tries again.
	scanPatience   = 5 * time.Second
	commitPatience = 30 * time.Second
	// The pause between two attempts grows by pauseStep up to maxPause.
	pauseStep = 2 * time.Millisecond
	maxPause  = 20 * time.Millisecond
	// movingTime is how long a slot counts as moving after the last call has found it so.
	movingTime = 10 * time.Second
)

// attempt is one attempt of a call for the keys of a slot.
type attempt struct {
	slot  uint16
	shard shard // without a primary if no server has the slot
	err   error
}

// attemptAt starts an attempt for the keys with a tag.
func (s *Store) attemptAt(tag string) attempt {
	a := attempt{slot: slotOf(tag)}
	a.shard, a.err = s.shardAt(a.slot)
	return a
}

// retries decides whether to repeat the attempts of one call.
type retries struct {
	store  *Store
	client *redisconn.Client
	began  time.Time
	limit  time.Duration
	pause  time.Duration
}

// allow returns nil, after a pause, if another attempt may succeed for each that has failed.
// Otherwise it returns the error of one.
func (r *retries) allow(ctx context.Context, failed ...attempt) error {
	if !isCluster(r.client) && ctx.Err() == nil {
		r.lookForPrimary(ctx, failed[0].err)
	}
	updated := false
	for _, a := range failed {
		if ctx.Err() != nil || time.Since(r.began) > r.limit || errors.Is(a.err, ErrOvertaken) {
			return a.err
		}
		if errors.Is(a.err, errReplicasBehind) || errors.Is(a.err, redisconn.ErrReconnect) ||
			isMoving(a.err) {
			continue
		}
		if answers(a.err, "READONLY") && time.Since(r.began) < replicaPatience {
			r.pause = replicaPause
			continue
		}
		if !updated && !r.hasOtherShard(a) {
			r.updateLayout(ctx, a)
			updated = true
		}
		if !isMoved(a.err) && !r.hasOtherShard(a) {
			return a.err
		}
	}
	if r.pause > 0 && !syncx.Sleep(ctx, r.pause) {
		return errors.Join(ctx.Err(), failed[0].err)
	}
	r.pause = min(r.pause+pauseStep, maxPause)
	return nil
}

// lookForPrimary is for a server that is not part of a Redis Cluster, and so redirects nobody. If
// it has become a replica or has lost one, another server may have taken over. New connections then
// lead there.
func (r *retries) lookForPrimary(ctx context.Context, err error) {
	if errors.Is(err, errReplicaLost) || answers(err, "READONLY") || answers(err, "NOREPLICAS") {
		r.client.Reconnect()
	}
	_ = r.store.updateLayout(ctx, r.client, "") // it cannot fail here
}

// answers reports whether a server has answered with an error code. A script may put its own first.
func answers(err error, code string) bool {
	answer, ok := rueidis.IsRedisErr(err)
	return ok && strings.Contains(answer.Error(), code)
}

// updateLayout reads the layout after an attempt has failed. If that fails too, the caller returns
// the error of the attempt.
func (r *retries) updateLayout(ctx context.Context, a attempt) {
	first := ""
	if _, answered := rueidis.IsRedisErr(a.err); answered {
		first = a.shard.name // other servers may not know of the change yet
	}
	tag := a.shard.tag
	if isMoved(a.err) && movedTo(a.err) == first {
		// The server's own address now leads to another one. The client replaces its connections
		// when it gets this answer itself, on either kind of them.
		_ = r.client.Do(ctx, r.client.B().Exists().Key(tag).Build()).Error()
		_ = server{r.client, tag}.ask(ctx, "EXISTS", tag).Error()
	}
	_ = r.store.updateLayout(ctx, r.client, first)
}

func (r *retries) hasOtherShard(a attempt) bool {
	now, err := r.store.shardAt(a.slot)
	return err == nil && now.primary != a.shard.primary
}

// movedTo returns an address if a server has answered that another one has the slot, or else "".
func movedTo(err error) (addr string) {
	if answer, ok := rueidis.IsRedisErr(err); ok {
		addr, _ = answer.IsMoved()
	}
	return addr
}

func isMoved(err error) bool { return movedTo(err) != "" }

// isMoving reports whether a server has answered that the slot is being moved.
func isMoving(err error) bool {
	answer, ok := rueidis.IsRedisErr(err)
	if !ok {
		return false
	}
	_, asks := answer.IsAsk()
	return asks || answer.IsTryAgain()
}

// movingSlots has the slots whose move takes long, with the time at which a call has last found so.
type movingSlots struct {
	mu sync.RWMutex
	at map[uint16]time.Time
}

func (m *movingSlots) add(slot uint16) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.at == nil {
		m.at = make(map[uint16]time.Time)
	}
	maps.DeleteFunc(m.at, func(_ uint16, at time.Time) bool { return time.Since(at) > movingTime })
	m.at[slot] = time.Now()
}

func (m *movingSlots) has(slot uint16) bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	at, found := m.at[slot]
	return found && time.Since(at) <= movingTime
}

func (m *movingSlots) remove(slot uint16) {
	if m.has(slot) {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.at, slot)
	}
}
