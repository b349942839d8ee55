package deadletters

import (
	"fmt"
	"sync"
	"time"
)

// A bridge makes many dead letters if it has made manyLetters within recentMinutes, and these are
// at least one in manyOneIn of its messages since the first of them.
const (
	recentMinutes = 5
	manyLetters   = 10
	manyOneIn     = 100
)

// Recent counts the letters of a bridge in each of the last minutes. The zero value is ready for
// use, and all methods may be called concurrently.
type Recent struct {
	mu      sync.Mutex
	minutes [recentMinutes]minute
	last    time.Time
	reason  string // of the last letter
}

// minute describes the letters of one minute.
type minute struct {
	count     int
	first     time.Time
	delivered uint64 // how many messages the bridge had delivered at the first one
}

// Add counts a new letter. delivered is how many messages the bridge has delivered so far.
func (r *Recent) Add(now time.Time, reason string, delivered uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m := &r.minutes[uint64(now.Unix()/60)%recentMinutes]
	if now.Sub(m.first) > time.Minute {
		*m = minute{first: now, delivered: delivered}
	}
	m.count++
	r.last, r.reason = now, reason
}

// Last returns the time of the last letter, or zero.
func (r *Recent) Last() time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.last
}

// Problem says that the bridge makes many letters, and since when, or returns "". No more letters
// count than are still kept, because the others have been delivered or discarded.
func (r *Recent) Problem(now time.Time, delivered uint64, kept int) (string, time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var sum minute
	for _, m := range r.minutes {
		if now.Sub(m.first) >= recentMinutes*time.Minute {
			continue
		}
		if sum.count == 0 || m.first.Before(sum.first) {
			sum.first, sum.delivered = m.first, m.delivered
		}
		sum.count += m.count
	}
	letters := uint64(min(sum.count, kept))
	all := letters + delivered - min(sum.delivered, delivered)
	if letters < manyLetters || letters*manyOneIn < all {
		return "", time.Time{}
	}
	return fmt.Sprintf("%d of its last %d messages have become dead letters: %s", letters, all,
		Shorten(r.reason)), sum.first
}
