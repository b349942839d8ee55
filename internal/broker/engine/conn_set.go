package engine

import (
	"hash/maphash"
	"slices"
	"sync"
)

// connSet has all connections of the broker. They are in buckets by the names of their principals,
// so that a ban or a change finds those of one user, without memory for each name. The findable
// principals have the second half of the buckets.
type connSet struct {
	mu      sync.Mutex // also for writing Conn.bucket and Conn.remote
	buckets [2 * connBuckets]map[*Conn]struct{}
}

const connBuckets = 1024

var connSeed = maphash.MakeSeed()

// bucketOf returns 0 for "", which is also the bucket of a connection before its authentication.
func bucketOf(name string) uint16 {
	if name == "" {
		return 0
	}
	return uint16(maphash.String(connSeed, name) % connBuckets)
}

func (cs *connSet) add(c *Conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.put(c)
}

// put adds a connection to its bucket. The caller holds cs.mu.
func (cs *connSet) put(c *Conn) {
	if cs.buckets[c.bucket] == nil {
		cs.buckets[c.bucket] = make(map[*Conn]struct{})
	}
	cs.buckets[c.bucket][c] = struct{}{}
}

func (cs *connSet) remove(c *Conn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	delete(cs.buckets[c.bucket], c)
}

// identify sets Conn.who from the ClientID and the principal of a connection. Its reader calls it.
func (cs *connSet) identify(c *Conn) {
	c.who.Store(&identity{clientID: c.clientID, principal: c.principal})
	bucket := bucketOf(c.principal.Name)
	if c.principal.IsFindable {
		bucket += connBuckets
	}
	if bucket == c.bucket { // only the reader changes it
		return
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if _, isOpen := cs.buckets[c.bucket][c]; isOpen {
		delete(cs.buckets[c.bucket], c)
		c.bucket = bucket
		cs.put(c)
	}
}

// locked yields the connections with mu held.
func (cs *connSet) locked(yield func(*Conn) bool) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, bucket := range &cs.buckets {
		for c := range bucket {
			if !yield(c) {
				return
			}
		}
	}
}

func (cs *connSet) all() []*Conn { return slices.Collect(cs.locked) }

// ofUser returns the authenticated connections whose principals have a name, in any tenant.
func (cs *connSet) ofUser(name string) []*Conn {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	bucket := bucketOf(name)
	return cs.appendNamed(cs.appendNamed(nil, bucket, name), connBuckets+bucket, name)
}

// dependingOn returns the authenticated connections that a change of some users may concern.
func (cs *connSet) dependingOn(names []string) (list []*Conn) {
	for _, name := range names {
		cs.mu.Lock() // for each name, so that a long list holds up no new connection
		list = cs.appendNamed(list, connBuckets+bucketOf(name), name)
		cs.mu.Unlock()
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, bucket := range cs.buckets[:connBuckets] {
		for c := range bucket {
			if c.who.Load() != nil {
				list = append(list, c)
			}
		}
	}
	return list
}

// appendNamed appends the connections of a bucket whose principals have a name. The caller holds
// cs.mu.
func (cs *connSet) appendNamed(list []*Conn, bucket uint16, name string) []*Conn {
	for c := range cs.buckets[bucket] {
		if who := c.who.Load(); who != nil && who.principal.Name == name {
			list = append(list, c)
		}
	}
	return list
}
