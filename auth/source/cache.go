package source

import (
	"container/list"
	"sync"
	"time"
)

// cache has a limited number of answers. If there are too many, it removes the one that was not
// used for the longest time.
type cache[V any] struct {
	most int

	mu      sync.Mutex
	entries map[string]*list.Element
	used    list.List // values are *entry[V]; the last one that was used is the first
	evicted uint64
}

type entry[V any] struct {
	key, name string // name is the user, for drop
	value     V
	until     time.Time // then the answer expires
	gone      time.Time // then the answer is removed
}

func newCache[V any](most int) *cache[V] {
	return &cache[V]{most: most, entries: make(map[string]*list.Element)}
}

// get returns an answer. fresh reports whether it has not expired.
func (c *cache[V]) get(key string, now time.Time) (v V, found, fresh bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	el := c.entries[key]
	if el == nil {
		return v, false, false
	}
	e := el.Value.(*entry[V])
	if now.After(e.gone) {
		c.remove(el)
		return v, false, false
	}
	c.used.MoveToFront(el)
	return e.value, true, !now.After(e.until)
}

// put stores an answer, which expires after ttl. As an expired answer it is available for the time
// stale.
func (c *cache[V]) put(key, name string, v V, now time.Time, ttl, stale time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if el := c.entries[key]; el != nil {
		c.remove(el)
	}
	e := &entry[V]{key: key, name: name, value: v, until: now.Add(ttl), gone: now.Add(ttl + stale)}
	c.entries[key] = c.used.PushFront(e)
	for len(c.entries) > c.most {
		c.remove(c.used.Back())
		c.evicted++
	}
}

func (c *cache[V]) remove(el *list.Element) {
	delete(c.entries, c.used.Remove(el).(*entry[V]).key)
}

// drop removes the answers that choose selects by their name and value.
func (c *cache[V]) drop(choose func(name string, v V) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, el := range c.entries {
		if e := el.Value.(*entry[V]); choose(e.name, e.value) {
			c.remove(el)
		}
	}
}

func (c *cache[V]) clear() { c.drop(func(string, V) bool { return true }) }

// expire makes all answers expire now.
func (c *cache[V]) expire() {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for _, el := range c.entries {
		if e := el.Value.(*entry[V]); e.until.After(now.Add(-1)) {
			e.gone = e.gone.Add(now.Sub(e.until) - 1)
			e.until = now.Add(-1)
		}
	}
}

func (c *cache[V]) stats() (entries int, evicted uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.entries), c.evicted
}
