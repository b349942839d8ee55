package ack

import "time"

// A commit costs about the same for one message as for many. Publishers that keep sending share
// commits by themselves, since their messages collect while the last commit runs. Devices that each
// send a reading now and then do not. So the acknowledgement of such a reading may linger until the
// next commit is due. Its delivery does not wait for that, and any other wait ends it.

// MaxLinger is the longest time from the start of one commit until the next one is due.
const MaxLinger = 15 * time.Millisecond

// LingerAfter returns that time for a message whose connection has sent nothing for a while. It is
// an eighth of that while. On average a message arrives halfway through it, so a publisher that
// waits for each answer keeps more than nine tenths of its rate.
// It has whole milliseconds, because a timer of the runtime may take that long however short it is.
func LingerAfter(idle time.Duration) time.Duration {
	return min(idle/8, MaxLinger).Truncate(time.Millisecond)
}

// SetLinger lets the commits that a waits for from now on linger.
func (a *Pending) SetLinger(d time.Duration) { a.linger = d }

// Linger returns the argument of SetLinger, or 0.
func (a *Pending) Linger() time.Duration { return a.linger }
