package engine

import "time"

// now returns the time for the expiry of messages and sessions. In a cluster it is the time on
// which the nodes agree. Otherwise it is the system time at the start of the broker plus the time
// that has passed since. So a change of the system clock makes nothing expire too early or too
// late.
//
// Timeouts within this process use time.Now, which has a monotonic reading. Bans end at a system
// time.
func (b *Broker) now() time.Time {
	if b.cfg.Clock != nil {
		return b.cfg.Clock()
	}
	if b.began.IsZero() {
		return time.Now().Round(0)
	}
	return b.began.Add(time.Since(b.began)).Round(0)
}

// nano returns now in Unix nanoseconds.
func (b *Broker) nano() int64 { return b.now().UnixNano() }

// timely reports whether now is reliable. It is not on a node of a cluster that has just started
// and does not know the cluster's time yet. Nothing expires while timely is false.
func (b *Broker) timely() bool { return b.cfg.Clock == nil || b.serving() }

// untimely is the time until the next check of something that may have expired while timely was
// false.
const untimely = time.Second
