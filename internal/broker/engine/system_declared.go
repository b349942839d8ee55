package engine

import (
	"context"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

// A durable subscription is either declared by an option of the broker, or opened by a call. The
// second kind may be closed for any time, and keeps applying backpressure. The first kind runs as
// long as its node does, so if no node declares its name, it has been renamed or removed. Its queue
// is then treated like that of a removed bridge.

// DeclaredExpiry is the Session Expiry Interval of a declared subscription, about 136 years. It
// tells the two kinds apart, since each connection sets it, and it is stored, moved and backed up
// with the session.
const DeclaredExpiry = NeverExpires - 2

// declaredInterval is the time between two questions about a subscription that is not connected.
const declaredInterval = time.Second

// UnusedFunc returns the ClientIDs of the system sessions whose consumers no node has. It fails
// unless all nodes answer.
type UnusedFunc func(ctx context.Context) ([]string, error)

// SetUnusedFunc must be called before the broker starts.
func (b *Broker) SetUnusedFunc(unused UnusedFunc) { b.system.findUnused = unused }

// mayBeUndeclared reports whether the session is that of a declared subscription which this node
// lacks, and still counts as used.
func (q *SystemQueue) mayBeUndeclared() bool {
	s := q.s
	return s.conn == nil && s.expiry == DeclaredExpiry && !q.rules.IsUnused() &&
		!s.b.system.Declares(s.clientID)
}

// watchDeclared finds the subscriptions that no node declares, until the broker stops.
func (b *Broker) watchDeclared() {
	for {
		select {
		case <-b.system.doubtful:
		case <-b.life.Done():
			return
		}
		for b.AwaitServing(b.life) == nil && b.markUndeclared() && b.life.Err() == nil {
			syncx.Sleep(b.life, declaredInterval)
		}
	}
}

// markUndeclared reports whether any session was in doubt.
func (b *Broker) markUndeclared() bool {
	doubtful := slices.DeleteFunc(b.system.all(), func(s *Session) (isClear bool) {
		s.Visit(func() { isClear = !s.system.mayBeUndeclared() })
		return isClear
	})
	if len(doubtful) == 0 || b.system.findUnused == nil {
		return false
	}
	unused, _ := b.system.findUnused(b.life) // after an error, the sessions stay in doubt
	for _, s := range doubtful {
		s.Visit(func() {
			if s.charge.IsOpen() && s.system.mayBeUndeclared() &&
				slices.Contains(unused, s.clientID) {
				b.system.SetUndeclared(s.clientID, true)
				s.system.review()
			}
		})
	}
	return true
}
