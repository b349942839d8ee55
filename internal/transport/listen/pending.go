package listen

import (
	"cmp"
	"context"
	"crypto/tls"
	"math"
	"net"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

const (
	// A port may use one in so many of the process's descriptors, within the two bounds. That is a
	// sixth of the default reserve if the limit is 1,024.
	oneIn              = 32
	minConns, maxConns = 8, 256
	// grace is how long a connection may wait before it has to make space.
	grace = 100 * time.Millisecond
	// roomInterval is the time between two attempts to find space.
	roomInterval = 5 * time.Millisecond
)

// Pending limits the connections of a port that have not shown yet what they want. Without a limit
// they would use up the file descriptors that stores and other ports need. With a plain one, those
// that stay silent would keep all others out. So the one that has waited longest makes space for a
// new one. The zero value is ready for use. The methods may be called concurrently.
type Pending struct {
	mu sync.Mutex
	// since has the time from which each connection has been waiting; zero while it is busy.
	since map[net.Conn]time.Time
}

// Add waits until there is space for a new connection, so the goroutine that accepts calls it. It
// closes c if ctx ends first.
func (l *Pending) Add(ctx context.Context, c net.Conn) {
	size := min(max(cmp.Or(FileLimit(), math.MaxInt32)/oneIn, minConns), maxConns)
	for {
		added, evicted := l.tryAdd(c, size)
		switch {
		case added:
			return
		case evicted != nil:
			closeNow(evicted)
		case !syncx.Sleep(ctx, roomInterval):
			closeNow(c)
			return
		}
	}
}

// tryAdd adds c if there is space. Otherwise it may remove a connection, which the caller closes.
func (l *Pending) tryAdd(c net.Conn, size int) (added bool, evicted net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.since == nil {
		l.since = make(map[net.Conn]time.Time)
	}
	if len(l.since) < size {
		l.since[c] = time.Now()
		return true, nil
	}
	oldest := time.Now().Add(-grace)
	for other, since := range l.since {
		if !since.IsZero() && !since.After(oldest) {
			evicted, oldest = other, since
		}
	}
	delete(l.since, evicted)
	return false, evicted
}

func closeNow(c net.Conn) {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn() // TLS would wait to say goodbye
	}
	_ = c.Close() // its owner may have closed it meanwhile
}

// SetBusy says whether a connection is being served. A busy one counts, and is never closed.
func (l *Pending) SetBusy(c net.Conn, busy bool) {
	var since time.Time
	if !busy {
		since = time.Now()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, counts := l.since[c]; counts {
		l.since[c] = since
	}
}

// Remove is called when a connection has ended, or no longer needs a limit.
func (l *Pending) Remove(c net.Conn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.since, c)
}
