package sessionkv

import (
	"maps"
	"reflect"
	"sync"
	"weak"

	"github.com/shoalmq/shoal/internal/state/session"
)

// sharedWhenLoaded is the size from which LoadedQueue shares a message.
const sharedWhenLoaded = 16 << 10

// LoadedQueue lets sessions share the large messages that each of them reads from a store. One
// message to a fleet would otherwise be in memory once for each device. The zero value is ready for
// use.
type LoadedQueue struct {
	mu      sync.Mutex
	byID    map[session.ID]weak.Pointer[session.Message]
	sweepAt int // the length of byID at which the freed messages are removed from it
}

// Share replaces the messages of entries by equal ones that are still in memory.
func (l *LoadedQueue) Share(entries []session.Entry) {
	for i := range entries {
		e := &entries[i]
		if e.Msg.Cost() < sharedWhenLoaded {
			continue
		}
		// IDs alone are not enough: those of stored wills repeat.
		if first := l.firstWithID(e.Msg); reflect.DeepEqual(first, e.Msg) {
			e.Msg = first
		}
	}
}

// firstWithID returns the known message with the ID of m. If there is none, m becomes that message.
func (l *LoadedQueue) firstWithID(m *session.Message) *session.Message {
	l.mu.Lock()
	defer l.mu.Unlock()
	if first := l.byID[m.ID].Value(); first != nil {
		return first
	}
	if l.byID == nil {
		l.byID = make(map[session.ID]weak.Pointer[session.Message])
	}
	if len(l.byID) >= l.sweepAt {
		maps.DeleteFunc(l.byID, func(_ session.ID, p weak.Pointer[session.Message]) bool {
			return p.Value() == nil
		})
		l.sweepAt = 2*len(l.byID) + 1024
	}
	l.byID[m.ID] = weak.Make(m)
	return m
}
