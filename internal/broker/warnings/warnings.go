package warnings

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

const (
	// Interval is the time between two sums for the same Key. A Key without an event in one
	// interval is forgotten.
	Interval = time.Minute
	// MaxClients limits the Keys that name a client, and so the memory and the lines per Interval.
	MaxClients = 200
	// maxText is the length to which the texts from clients are cut.
	maxText = 256
)

// Key says which events are equal.
type Key struct {
	Reason   string // one of a fixed set
	ClientID string
	// Others stands for all clients beyond MaxClients. ClientID is empty then.
	Others bool
}

// Warning is one line for the log.
type Warning struct {
	Key
	Detail  string // of the first event
	Repeats int    // the events since the last Warning for the Key; 0 for the first event
}

// Counter counts events. Its methods may be called concurrently.
type Counter struct {
	added chan struct{} // has one element if first may have some

	mu      sync.Mutex
	repeats map[Key]*int
	first   []Warning
}

// New returns a Counter that reports nothing until Run is called.
func New() *Counter {
	return &Counter{added: make(chan struct{}, 1), repeats: make(map[Key]*int)}
}

// Add counts an event. It does not keep clientID or detail.
func (c *Counter) Add(reason, clientID, detail string) {
	key := Key{Reason: reason, ClientID: cut(clientID)}
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.repeats[key]
	if n == nil && len(c.repeats) >= MaxClients {
		key = Key{Reason: reason, Others: true}
		n = c.repeats[key]
	}
	if n != nil {
		*n++
		return
	}
	key.ClientID = strings.Clone(key.ClientID)
	c.repeats[key] = new(int)
	c.first = append(c.first, Warning{Key: key, Detail: strings.Clone(cut(detail))})
	syncx.Notify(c.added)
}

func cut(s string) string { return s[:min(len(s), maxText)] }

// Run calls report for each Warning until ctx ends, and then for what is left.
func (c *Counter) Run(ctx context.Context, report func(Warning)) {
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
			sum = time.After(Interval)
		}
		for _, w := range list {
			report(w)
		}
	}
}

// take returns the first events, and the sums if they are due. counting says that Keys remain.
func (c *Counter) take(sums bool) (list []Warning, counting bool) {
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
			list = append(list, Warning{Key: key, Repeats: *n})
			*n = 0
		}
	}
	return list, len(c.repeats) > 0
}
