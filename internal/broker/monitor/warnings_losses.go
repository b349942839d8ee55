package monitor

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/broker/limits"
)

// maxLosses limits the losses that name a tenant or a session.
const maxLosses = 20

// Losses counts acknowledged messages that were dropped, and remembers each cause for a
// warningInterval after its last message. Its methods may be called concurrently.
type Losses struct {
	mu     sync.Mutex
	totals map[string]uint64 // by Cause.Limit
	lastAt map[limits.Cause]time.Time
}

// Add counts a message.
func (l *Losses) Add(loss limits.Cause, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.totals == nil {
		l.totals = make(map[string]uint64)
		l.lastAt = make(map[limits.Cause]time.Time)
	}
	l.totals[loss.Limit]++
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
	maps.DeleteFunc(l.lastAt, func(_ limits.Cause, at time.Time) bool {
		return now.Sub(at) >= warningInterval
	})
}

// Recent returns the losses of the last warningInterval, sorted.
func (l *Losses) Recent(now time.Time) []limits.Cause {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.forgetOld(now)
	return slices.SortedFunc(maps.Keys(l.lastAt), func(x, y limits.Cause) int {
		return cmp.Or(cmp.Compare(x.Limit, y.Limit), cmp.Compare(x.Whose, y.Whose))
	})
}

// Total returns the number of all messages with a cause.
func (l *Losses) Total(cause string) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.totals[cause]
}
