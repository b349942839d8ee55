package ack

import "time"

// A commit costs about the same for one message as for many. Publishers that keep sending share
// commits by themselves, since their messages collect while the last commit runs. Devices that each
// send a reading now and then do not. So the acknowledgement of such a reading may linger until the
// next commit is due. Its delivery does not wait for that, and any other wait ends it.

const (
	// Linger is how long after the beginning of a commit the next one is due for these readings.
	Linger = 15 * time.Millisecond
	// IdleAfter is how long a connection must have sent nothing for its message to be one. So a
	// publisher that waits for each answer never loses more than a tenth of its rate.
	IdleAfter = 10 * Linger
)

// AllowLinger lets the commits that a waits for from now on linger.
func (a *Pending) AllowLinger() { a.mayLinger = true }

// MayLinger reports whether AllowLinger was called.
func (a *Pending) MayLinger() bool { return a.mayLinger }
