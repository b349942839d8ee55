package redis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/shoalmq/shoal/internal/base/redisconn"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// This file brings the changes of a commit to their servers.

// write makes the changes, and repeats those that were redirected or interrupted, or that a replica
// lacks.
func (s *Store) write(ctx context.Context, client *redisconn.Client, changes []change,
) (stale []string, err error) {
	if kv.RefusesIsolated(ctx) && slices.ContainsFunc(changes, s.isOnIsolatedPrimary) {
		return nil, kv.ErrIsolated
	}
	r := retries{store: s, client: client, began: time.Now(), limit: commitPatience}
	for {
		if slices.ContainsFunc(changes, func(c change) bool { return !c.fenced }) {
			if err := s.voidFailed(ctx, &r); err != nil {
				return nil, err
			}
		}
		calls := s.newCalls(client, changes)
		s.send(ctx, calls)
		var failed []attempt
		changes = nil
		for _, c := range calls {
			if c.err == nil {
				s.moving.remove(c.slot)
				stale = append(stale, c.stale...)
				continue
			}
			if isMoving(c.err) && c.changes[0].fenced && time.Since(r.began) > slotPatience {
				s.moving.add(c.slot)
				err = fmt.Errorf("slot %d is being moved; if that was interrupted, run redis-cli "+
					"--cluster fix: %w", c.slot, c.err)
			}
			failed = append(failed, c.attempt)
			changes = append(changes, c.changes...)
		}
		if err == nil && len(failed) > 0 {
			err = r.allow(ctx, failed...)
		}
		if err != nil || len(failed) == 0 {
			return stale, err
		}
	}
}

func (s *Store) isOnIsolatedPrimary(c change) bool {
	a := s.attemptAt(s.tag(c.space))
	return a.err == nil && a.shard.replicas.isIsolated()
}

// newCalls returns one call for all changes, or in a Redis Cluster one for each.
func (s *Store) newCalls(client rueidis.Client, changes []change) (calls []*call) {
	together := len(changes)
	if isCluster(client) {
		together = 1
	}
	number := s.nextCall()
	for some := range slices.Chunk(changes, together) {
		calls = append(calls, s.newCall(client, number, some))
	}
	return calls
}

// send sends calls to all their shards at the same time, and records the result in each.
func (s *Store) send(ctx context.Context, calls []*call) {
	byShard := make(map[*primary][]*call)
	for _, c := range calls {
		if c.err == nil {
			byShard[c.shard.primary] = append(byShard[c.shard.primary], c)
		}
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, some := range byShard {
		if len(byShard) == 1 {
			s.sendTo(ctx, some[0].shard, some)
		} else {
			wg.Go(func() { s.sendTo(ctx, some[0].shard, some) })
		}
	}
}

// sendTo sends calls to one shard, and waits for its replicas.
func (s *Store) sendTo(ctx context.Context, on shard, calls []*call) {
	replicas, err := on.replicas.await(ctx)
	if err != nil {
		for _, c := range calls {
			c.err = err
		}
		return
	}
	var wait []string
	if replicas > 0 {
		wait = []string{"WAIT", strconv.Itoa(replicas), milliseconds(waitTimeout)}
	} else if mayTakeLong(ctx, calls) {
		wait = []string{"PING"}
	}
	scripts := make([]rueidis.LuaExec, len(calls))
	for i, c := range calls {
		scripts[i] = c.LuaExec
	}
	began := time.Now()
	results := commitScript.run(ctx, on.Client, scripts, wait...)
	if replicas > 0 {
		err = on.replicas.confirm(results[len(calls)], replicas, began)
		if errors.Is(err, errReplicaLost) { // brokers must know before a commit returns without it
			s.census.noteLoss(s.layout.Load(), on.name, replicas)
		}
	}
	for i, c := range calls {
		c.stale, c.err = s.finish(c, results[i])
		if c.err == nil {
			c.err = err
		}
	}
}

// rueidis gives up after its ConnWriteTimeout, whatever the size of a call. A large call over a
// slow link would fail again and again, and nothing behind it would be stored. The timeout does not
// apply if the call is followed by a command that is marked as blocking.
const (
	clientTimeout = 10 * time.Second // the default of ConnWriteTimeout
	largeCalls    = 128 << 10        // bytes
)

// mayTakeLong reports whether calls are large, and their context gives them more time than rueidis.
func mayTakeLong(ctx context.Context, calls []*call) bool {
	deadline, limited := ctx.Deadline()
	if !limited || time.Until(deadline) <= clientTimeout {
		return false
	}
	bytes := 0
	for _, c := range calls {
		bytes += c.bytes
	}
	return bytes >= largeCalls
}
