package monitor

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
)

const (
	// warningInterval is the time between two sums for the same key. A key without an event in one
	// interval is forgotten.
	warningInterval = time.Minute
	// maxWarnedClients limits the keys that name a client, and so the memory and the lines per
	// warningInterval.
	maxWarnedClients = 200
	// maxText is the length to which the texts from clients are cut.
	maxText = 256
)

// WarningKey says which events are equal.
type WarningKey struct {
	Reason   string       // one of a fixed set
	Cause    limits.Cause // of a drop
	ClientID string
	// Others stands for all clients beyond maxWarnedClients. ClientID is empty then.
	Others bool
}

// Warning is one line for the log.
type Warning struct {
	WarningKey
	Detail  string // of the first event
	Repeats int    // the events since the last Warning for the WarningKey; 0 for the first event
}

// Warnings reports the first of many equal events at once, and sums up the repetitions. Its methods
// may be called concurrently. Adding an event never waits for the log, so the caller may hold any
// lock.
type Warnings struct {
	added chan struct{} // has one element if first may have some

	mu      sync.Mutex
	repeats map[WarningKey]*int
	first   []Warning
}

// NewWarnings returns Warnings that report nothing until Run is called.
func NewWarnings() *Warnings {
	return &Warnings{added: make(chan struct{}, 1), repeats: make(map[WarningKey]*int)}
}

// Add counts an event. It does not keep clientID or detail.
func (c *Warnings) Add(reason, clientID, detail string) {
	c.add(WarningKey{Reason: reason, ClientID: clientID}, detail)
}

func (c *Warnings) add(key WarningKey, detail string) {
	key.ClientID = cut(key.ClientID)
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.repeats[key]
	if n == nil && len(c.repeats) >= maxWarnedClients {
		key.ClientID, key.Others = "", true
		n = c.repeats[key]
	}
	if n != nil {
		*n++
		return
	}
	key.ClientID, key.Cause.Whose = strings.Clone(key.ClientID), strings.Clone(key.Cause.Whose)
	c.repeats[key] = new(int)
	c.first = append(c.first, Warning{WarningKey: key, Detail: strings.Clone(cut(detail))})
	syncx.Notify(c.added)
}

func cut(s string) string { return s[:min(len(s), maxText)] }

// Run calls report for each Warning until ctx ends, and then for what is left.
func (c *Warnings) Run(ctx context.Context, report func(Warning)) {
	var sum <-chan time.Time // nil while there is nothing to sum up
	for ended := false; !ended; {
		var due bool
		select {
		case <-c.added:
		case <-sum:
			due = true
			sum = nil
		case <-ctx.Done():
			due, ended = true, true
		}
		list, counting := c.take(due)
		if counting && sum == nil {
			sum = time.After(warningInterval)
		}
		for _, w := range list {
			report(w)
		}
	}
}

// take returns the first events, and the sums if they are due. counting says that keys remain.
func (c *Warnings) take(sums bool) (list []Warning, counting bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	list = c.first
	c.first = nil
	if sums {
		for key, n := range c.repeats {
			if *n == 0 {
				delete(c.repeats, key)
				continue
			}
			list = append(list, Warning{WarningKey: key, Repeats: *n})
			*n = 0
		}
	}
	return list, len(c.repeats) > 0
}
