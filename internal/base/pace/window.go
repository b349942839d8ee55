package pace

import "time"

// Rate counts the acknowledgements of a client per second. It is the size of the client's window:
// what is in flight then takes the client about a second. The count of the current second applies
// as soon as it is higher, so that the window of a fast client doubles with each round trip. The
// zero value is for a new connection.
type Rate struct {
	began             int64 // when the current second began, in Unix nanoseconds
	current, previous int32
	total             uint32
}

// Add counts an acknowledgement.
func (r *Rate) Add() {
	r.current++
	r.total++
}

// AddCompletion counts a second acknowledgement of a message that Add has had. It shows progress,
// but does not raise the rate.
func (r *Rate) AddCompletion() { r.total++ }

// Total returns the number of acknowledgements, which wraps around.
func (r *Rate) Total() uint32 { return r.total }

// PerSecond returns the rate at now.
func (r *Rate) PerSecond(now int64) int {
	if since := now - r.began; since >= int64(time.Second) {
		r.previous = int32(int64(r.current) * int64(time.Second) / since)
		r.began = now
		r.current = 0
	} else if since < -int64(time.Second) { // the clock was set back
		r.began = now
	}
	return int(max(r.current, r.previous))
}
