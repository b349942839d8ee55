package lease

import (
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/clock"
)

// The age of a cluster is how long it has run. No clock of a machine has a part in it, because that
// may be wrong. Each node counts the age by itself, writes it into its Record, and takes over a
// greater one from the other nodes of its cluster. So the age outlasts each single node.

// age counts the age of a node's cluster. Its methods may be called concurrently.
type age struct {
	uptime *clock.Uptime

	mu    sync.Mutex
	began time.Duration // by uptime; it is negative if the cluster is older than this process
}

func (a *age) get() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.uptime.Elapsed() - a.began
}

// reset starts to count for another cluster.
func (a *age) reset() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.began = a.uptime.Elapsed()
}

// raise records that the cluster has at least the age d.
func (a *age) raise(d time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.began = min(a.began, a.uptime.Elapsed()-d)
}

// Age returns how long this node's cluster has run. Any goroutine may call it.
func (l *Lease) Age() time.Duration { return l.age.get() }

// RaiseAge records the Age that another member has told. Any goroutine may call it.
func (l *Lease) RaiseAge(d time.Duration) { l.age.raise(d) }

// ageOf returns the least age that a cluster has now, if it still runs. known is false if no node
// of it tells that, as before level 9.
func (v *view) ageOf(c Cluster) (least time.Duration, known bool) {
	for _, n := range v.nodes {
		if n.hasAge && n.Cluster.Is(c) {
			least = max(least, n.age+n.silent)
			known = true
		}
	}
	return least, known
}

// hasRunLonger reports whether the cluster own, which has an age, has run longer than other.
func (v *view) hasRunLonger(own Cluster, age time.Duration, other Cluster) bool {
	otherAge, known := v.ageOf(other)
	if !known {
		return own.isOlderThan(other) // its nodes compare the same
	}
	return age > otherAge
}
