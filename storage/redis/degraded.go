package redis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Commits go on without a replica that does not answer. That replica may only be cut off, and may
// become the next primary, which then lacks these commits. So a Store remembers how many replicas
// each primary has had, and is degraded while a primary has fewer.
//
// There are two counts. The replicas that commits wait for (replicas.go) become fewer before the
// first commit returns without one of them. The replicas that INFO lists are known a few seconds
// later, but also if commits wait for none, or if there are no commits.

const (
	// censusWindow is how long a replica is missed. After that it counts as removed on purpose.
	censusWindow = time.Hour
	// maxLag is the number of seconds after which a silent replica no longer counts. A replica
	// reports every second, and INFO lists it as online for a minute after it was cut off.
	maxLag = 5
)

// Degraded implements shoal.DegradedTeller. It names the primaries that have fewer replicas than at
// some time within the last hour. A Store knows only the time since it was opened.
func (s *Store) Degraded() string {
	if problem := s.census.problem.Load(); problem != nil {
		return *problem
	}
	return ""
}

// census has the numbers of replicas of all shards.
type census struct {
	problem atomic.Pointer[string]

	mu     sync.Mutex              // is taken before replicas.mu
	shards map[string]*shardCensus // by the keys of layout.shards
}

type shardCensus struct {
	slot            uint16 // one of the shard, by which its next primary is recognised
	listed, awaited replicaHistory
}

// replicaHistory has a number of replicas, and its earlier values.
type replicaHistory struct {
	now    int
	seenAt map[int]time.Time // when each number was last noted
}

func (h *replicaHistory) note(replicas int) {
	if h.seenAt == nil {
		h.seenAt = make(map[int]time.Time)
	}
	h.now, h.seenAt[replicas] = replicas, time.Now()
}

// peak returns the highest number within censusWindow.
func (h *replicaHistory) peak() int {
	peak := h.now
	for replicas, at := range h.seenAt {
		if time.Since(at) < censusWindow {
			peak = max(peak, replicas)
		}
	}
	return peak
}

// follow gives each shard of a layout its entry. A primary that has replaced another one in a
// failover continues with the entry of the old one. The caller holds c.mu.
func (c *census) follow(l *layout) {
	next := make(map[string]*shardCensus, len(l.shards))
	for name, known := range c.shards {
		if _, remains := l.shards[name]; remains {
			next[name] = known
		} else if owner, ok := l.owner(known.slot); ok && c.shards[owner] == nil {
			next[owner] = known
		}
	}
	for _, r := range l.ranges {
		if next[r.primary] == nil {
			next[r.primary] = new(shardCensus)
		}
		next[r.primary].slot = r.first
	}
	c.shards = next
}

// noteListed notes how many replicas the primary at an address lists. It reports whether that shard
// has had any within censusWindow.
func (c *census) noteListed(l *layout, addr string, replicas int) (hadReplicas bool) {
	if l.names == nil {
		addr = ""
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.follow(l)
	listed := &c.shards[addr].listed
	listed.note(replicas)
	return listed.peak() > 0
}

// noteLoss is review after commits have stopped waiting for a replica of a shard. They have waited
// for a number of replicas, which the last review may not have seen yet.
func (c *census) noteLoss(l *layout, name string, awaited int) {
	c.mu.Lock()
	if shard := c.shards[name]; shard != nil {
		shard.awaited.note(awaited)
	}
	c.mu.Unlock()
	c.review(l)
}

// review notes how many replicas the commits wait for, and brings the problem up to date.
func (c *census) review(l *layout) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.follow(l)
	var lacking []string
	for _, name := range slices.Sorted(maps.Keys(c.shards)) {
		shard := c.shards[name]
		if p := l.shards[name].primary; p != nil && p.replicas.isCounted() {
			shard.awaited.note(p.replicas.count())
		}
		for _, h := range []*replicaHistory{&shard.listed, &shard.awaited} {
			if peak := h.peak(); h.now < peak {
				lacking = append(lacking, fmt.Sprintf("Redis at %s has %d of the %d replicas that it "+
					"has had within the last hour", cmp.Or(name, l.address), h.now, peak))
				break
			}
		}
	}
	if len(lacking) == 0 {
		c.problem.Store(nil)
		return
	}
	c.problem.Store(new(strings.Join(lacking, ", and ") + ", so a failover could lose messages; " +
		"copies of new messages are kept as far as the memory allows, so bring the replicas back " +
		"before you restart a broker"))
}

// promptReplicas returns how many replicas INFO shows as online, and as having reported lately.
func promptReplicas(info map[string]string) (prompt int) {
	for _, value := range info {
		_, rest, _ := strings.Cut(value, ",lag=")
		rest, _, _ = strings.Cut(rest, ",")
		lag, _ := strconv.Atoi(rest) // 0 if the server does not tell
		if strings.Contains(value, ",state=online,") && lag < maxLag {
			prompt++
		}
	}
	return prompt
}
