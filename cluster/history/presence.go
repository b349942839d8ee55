package history

import (
	"maps"
	"slices"
)

// checkPresence checks PresenceWrong.
func (c *checker) checkPresence() {
	watched := make(map[string]int)
	first := never
	for i := range c.h {
		if c.h[i].Kind == Watched {
			watched[c.h[i].Client] = i
			first = min(first, i)
		}
	}
	if len(watched) == 0 {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(c.clients)) {
		event, seen := watched[id]
		if prefixOf(id) != "" {
			if seen {
				c.found(PresenceWrong, id, nil, []int{event}, "the watcher sees a tenant's client")
			}
			continue
		}
		onlineAt := ""
		if seen {
			onlineAt = c.h[event].Node
		} else {
			event = none
		}
		conns := c.clients[id].conns
		isOpen := func(k *conn) bool { return k.closed == none || k.closed > first }
		open := slices.IndexFunc(conns, isOpen)
		switch {
		case open < 0 && onlineAt != "":
			c.found(PresenceWrong, id, nil, []int{conns[len(conns)-1].closed, event},
				"the client has no connection, and is online on %s for the watcher", onlineAt)
		case open < 0:
		case conns[open].drained == none:
			continue // it may be connecting or leaving
		case conns[open].node != onlineAt:
			c.found(PresenceWrong, id, nil, []int{conns[open].connack, event},
				"the client is connected to %s, and the watcher has it on %q", conns[open].node, onlineAt)
		}
		c.Summary.watched++
	}
}
