package roster

import (
	"strconv"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
)

// Several live processes may have the same name. Either a node was restarted at another address,
// and the Discovery has not noticed yet that the earlier process is gone, or two nodes were given
// the same name by mistake. All nodes must choose the same process, and in the second case this
// must be the one that was there first. So the name belongs to the process that is up in the
// replicated log, as long as it is visible, and otherwise to the oldest process that was not
// evicted. A node that was restarted at another address therefore waits a few seconds.

// AttributePeer is the attribute with the address of a node's links. No two processes have the
// same.
const AttributePeer = "peer"

// candidate is a process with a certain name.
type candidate struct {
	node  shoal.Node
	addr  string // identifies the process
	holds bool
}

func newCandidate(n shoal.Node) *candidate {
	addr := n.Attributes[AttributePeer]
	if addr == "" { // the Replicator has no such address
		addr = "incarnation " + strconv.FormatUint(n.Incarnation, 36)
	}
	return &candidate{node: n, addr: addr}
}

// names has the incarnations that the replicated log has reported for each name.
type names struct {
	mu   sync.Mutex
	up   map[string]uint64 // incarnations that are up
	down map[string]uint64
}

func newNames() names {
	return names{up: make(map[string]uint64), down: make(map[string]uint64)}
}

// NodeUp records that a process is up in the replicated log, so that the name belongs to it.
func (r *Roster) NodeUp(n shoal.Node) {
	r.names.mu.Lock()
	r.names.up[n.Name] = n.Incarnation
	r.names.mu.Unlock()
	r.Refresh()
}

// NodeDown records that a node was evicted or has left, so that its name is free.
func (r *Roster) NodeDown(name string) {
	r.names.mu.Lock()
	r.names.down[name] = max(r.names.down[name], r.names.up[name])
	delete(r.names.up, name)
	r.names.mu.Unlock()
	r.Refresh()
}

// holder returns the process to which a name belongs.
func (n *names) holder(name string, candidates []*candidate) *candidate {
	if len(candidates) == 1 {
		return candidates[0]
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	var best *candidate
	for _, c := range candidates {
		if best == nil || n.before(name, c, best) {
			best = c
		}
	}
	return best
}

// before reports whether the name belongs to a rather than to b. The caller holds n.mu.
func (n *names) before(name string, a, b *candidate) bool {
	x, y := a.node.Incarnation, b.node.Incarnation
	if a.addr == b.addr {
		return x > y // two processes cannot listen at one address, so the earlier one is gone
	}
	if up := n.up[name]; up != 0 && (x == up || y == up) {
		return x == up
	}
	if lost := n.down[name]; (x <= lost) != (y <= lost) {
		return x > lost
	}
	return x < y
}

// reportConflictAfter is how long two processes must have the same name before this is reported as
// a mistake.
const reportConflictAfter = 10 * time.Second

// nameConflict watches another process with the name of this node.
type nameConflict struct {
	r          *Roster
	addr       string // address of the other process
	since      time.Time
	reported   bool
	otherHolds bool
}

// update records the other process, nil if there is none. It returns a channel that delivers when
// update must be called again.
func (v *nameConflict) update(other *candidate) <-chan time.Time {
	held := other != nil && other.holds
	if held != v.otherHolds {
		v.otherHolds = held
		if v.r.cfg.OnNameConflict != nil {
			v.r.cfg.OnNameConflict(held)
		}
		if held {
			v.r.cfg.Logger.Warn("another node has the same name; this one waits until the other is gone",
				"node", other.node.Name, "other", other.addr)
		}
	}
	if other == nil {
		*v = nameConflict{r: v.r}
		return nil
	}
	if v.addr != other.addr {
		v.addr = other.addr
		v.since = time.Now()
		v.reported = false
	}
	wait := reportConflictAfter - time.Since(v.since)
	if v.reported {
		return nil
	}
	if wait <= 0 {
		v.reported = true
		args := []any{"node", other.node.Name, "other", other.addr}
		if held {
			v.r.cfg.Logger.Error("two nodes have the same name, and this one cannot join: stop it, and give it its own name", args...)
		} else {
			v.r.cfg.Logger.Error("two nodes have the same name, and this one keeps it: stop the other one, and give it its own name", args...)
		}
		return nil
	}
	return time.After(wait)
}
