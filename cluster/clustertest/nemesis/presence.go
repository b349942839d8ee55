package nemesis

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"github.com/shoalmq/shoal/cluster/history"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/presence"
)

// addWatcher adds a client that keeps the last event of presence for each client, as a database
// would. It moves between the nodes like the others.
func (w *workload) addWatcher() {
	c := w.newClient("watcher", profile{
		version: packets.V5, expiry: 3600, moves: 0.02,
		subs:  []packets.Subscription{{TopicFilter: presence.Topic + "/#", QoS: 1}},
		think: 200 * time.Millisecond, pause: 500 * time.Millisecond,
	})
	c.view = make(map[string]presence.Event)
	w.watcher = c
}

// watch notes an event of presence. The caller holds c.mu.
func (c *client) watch(p *packets.Publish) {
	var e presence.Event
	if json.Unmarshal(p.Payload, &e) == nil && e.Number > c.view[e.ClientID].Number {
		c.view[e.ClientID] = e
	}
}

// recordView adds what the watcher knows to the history.
func (c *client) recordView() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, seen := c.view[c.id]; !seen { // it may have missed its own first connection
		c.view[c.id] = presence.Event{Online: true, Node: c.w.target.Name(c.link.node)}
	}
	for _, id := range slices.Sorted(maps.Keys(c.view)) {
		seen := history.Event{Kind: history.Watched, Client: id, Reason: string(c.view[id].Reason)}
		if c.view[id].Online {
			seen.Node = cmp.Or(c.view[id].Node, c.w.target.Name(0)) // a single broker has no name
		}
		c.w.rec.Record(seen)
	}
}
