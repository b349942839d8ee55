package builtin

import (
	"bytes"
	"strings"
	"sync"

	"github.com/shoalmq/shoal/auth/acl"
)

func listOf(order acl.Order, r *record) *acl.List {
	list, _ := acl.Compile(order, r.rules) // they were checked, and list is safe anyway
	return list
}

// listCache lets connections share the compiled rules of a group, of the policy, and of a user with
// many rules. Each connection would otherwise keep a copy. The zero value is empty.
type listCache struct {
	mu    sync.Mutex
	byKey map[string]cachedList
}

// cachedList is valid for a record with the same bytes. A version could come again with a restore.
type cachedList struct {
	encoded []byte
	order   acl.Order
	list    *acl.List
}

const (
	mostCachedLists = 1024
	// manyRules is the length from which the list of a user is cached. Most users have one
	// connection, and their short lists would only displace those of the groups.
	manyRules = 16
)

// get is listOf.
func (c *listCache) get(order acl.Order, r *record) *acl.List {
	if r.encoded == nil || len(r.rules) < manyRules && strings.HasPrefix(r.key, userPrefix) {
		return listOf(order, r)
	}
	c.mu.Lock()
	cached := c.byKey[r.key]
	c.mu.Unlock()
	if cached.order != order || !bytes.Equal(cached.encoded, r.encoded) {
		cached = cachedList{r.encoded, order, listOf(order, r)}
		c.put(r.key, cached)
	}
	return cached.list
}

// put makes space by removing a random list.
func (c *listCache) put(key string, cached cachedList) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byKey == nil {
		c.byKey = make(map[string]cachedList)
	}
	for other := range c.byKey {
		if len(c.byKey) < mostCachedLists {
			break
		}
		delete(c.byKey, other)
	}
	c.byKey[key] = cached
}
