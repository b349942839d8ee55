package warnings

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// Loss describes the acknowledged messages that were dropped for one cause.
type Loss struct {
	Cause string // one of a fixed set
	Whose string // the tenant or the session, or "" for all clients
}

// maxLosses limits the losses that name a tenant or a session.
const maxLosses = 20

// Losses counts acknowledged messages that were dropped, and remembers each Loss for an Interval
// after its last message. Its methods may be called concurrently.
type Losses struct {
	mu     sync.Mutex
	totals map[string]uint64 // by Cause
	lastAt map[Loss]time.Time
}

// Add counts a message.
func (l *Losses) Add(loss Loss, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.totals == nil {
		l.totals = make(map[string]uint64)
		l.lastAt = make(map[Loss]time.Time)
	}
	l.totals[loss.Cause]++
	if _, known := l.lastAt[loss]; !known {
		l.forgetOld(now)
		loss.Whose = strings.Clone(loss.Whose)
		if len(l.lastAt) >= maxLosses {
			loss.Whose = "(others)"
		}
	}
	l.lastAt[loss] = now
}

func (l *Losses) forgetOld(now time.Time) {
	maps.DeleteFunc(l.lastAt, func(_ Loss, at time.Time) bool { return now.Sub(at) >= Interval })
}

// Recent returns the losses of the last Interval, sorted.
func (l *Losses) Recent(now time.Time) []Loss {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forgetOld(now)
	return slices.SortedFunc(maps.Keys(l.lastAt), func(x, y Loss) int {
		return cmp.Or(cmp.Compare(x.Cause, y.Cause), cmp.Compare(x.Whose, y.Whose))
	})
}

// Total returns the number of all messages with a cause.
func (l *Losses) Total(cause string) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.totals[cause]
}
