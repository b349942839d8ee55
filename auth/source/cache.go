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
	names   nameIndex
	evicted uint64
}

type entry[V any] struct {
	key      string
	mentions []mention // the names by which drop finds the answer
	value    V
	until    time.Time // then the answer expires
	gone     time.Time // then the answer is removed
}

func newCache[V any](most int) *cache[V] {
	return &cache[V]{most: most, entries: make(map[string]*list.Element), names: make(nameIndex)}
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
// stale. drop finds the answer by each of names.
func (c *cache[V]) put(key string, v V, now time.Time, ttl, stale time.Duration, names ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if el := c.entries[key]; el != nil {
		c.remove(el)
	}
	e := &entry[V]{key: key, value: v, until: now.Add(ttl), gone: now.Add(ttl + stale)}
	el := c.used.PushFront(e)
	c.entries[key] = el
	e.mentions = c.names.add(el, names)
	for len(c.entries) > c.most {
		c.remove(c.used.Back())
		c.evicted++
	}
}

func (c *cache[V]) remove(el *list.Element) {
	e := c.used.Remove(el).(*entry[V])
	delete(c.entries, e.key)
	c.names.remove(e.mentions)
}

// delete removes the answer with a key, if there is one.
func (c *cache[V]) delete(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if el := c.entries[key]; el != nil {
		c.remove(el)
	}
}

// drop removes the answers that were stored with one of some names.
func (c *cache[V]) drop(names ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range names {
		for c.names[name] != nil {
			c.remove(c.names[name].answer)
		}
	}
}

func (c *cache[V]) clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.entries)
	clear(c.names)
	c.used.Init()
}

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

// nameIndex has the first mention of each name. The mentions of a name are linked, because most
// names have only one answer, and a set for each name would take more memory than that answer.
type nameIndex map[string]*mention

// mention says that a cached answer is about a name.
type mention struct {
	name       string
	answer     *list.Element
	prev, next *mention
}

func (x nameIndex) add(answer *list.Element, names []string) []mention {
	mentions := make([]mention, len(names))
	for i, name := range names {
		m := &mentions[i]
		*m = mention{name: name, answer: answer, next: x[name]}
		if m.next != nil {
			m.next.prev = m
		}
		x[name] = m
	}
	return mentions
}

// remove takes a result of add.
func (x nameIndex) remove(mentions []mention) {
	for i := range mentions {
		m := &mentions[i]
		if m.next != nil {
			m.next.prev = m.prev
		}
		switch {
		case m.prev != nil:
			m.prev.next = m.next
		case m.next != nil:
			x[m.name] = m.next
		default:
			delete(x, m.name)
		}
	}
}
