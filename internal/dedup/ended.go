package dedup

import "github.com/shoalmq/shoal/internal/session"

// What is known of an exchange may be late. For example, the last home of a session tells the next
// one which messages the session has had, or the next home notes a message that both homes have
// got, and meanwhile the exchange is over. If such a delivery were recorded, nothing would remove
// it, and the message of a later exchange with the same packet identifier would be taken for a
// repetition. So the Registry remembers for a while which exchanges have ended.

// endedLimit is the least number of ends that are remembered. Deliveries are late by seconds only.
const endedLimit = 1 << 15

// ended has the exchanges that have ended last. When now is full, it replaces before.
type ended struct{ now, before map[endedKey]uint64 }

type endedKey struct {
	publisher string
	exchange  Key // the zero Key stands for all exchanges that are not wills; see EndAll
}

// add records that an exchange has ended if it began before a moment.
func (e *ended) add(publisher string, key Key, moment uint64) {
	if len(e.now) >= endedLimit {
		e.now, e.before = nil, e.now
	}
	if e.now == nil {
		e.now = make(map[endedKey]uint64)
	}
	id := endedKey{publisher, key}
	e.now[id] = max(e.now[id], moment)
}

// has reports whether the exchange of a message is over.
func (e *ended) has(publisher string, o *session.Origin) bool {
	return o.At < e.last(publisher, o)
}

// last returns the moment of the last end of an exchange with the Key of a message, or 0.
func (e *ended) last(publisher string, o *session.Origin) uint64 {
	if len(e.now) == 0 {
		return 0
	}
	id, all := endedKey{publisher, KeyOf(o)}, endedKey{publisher, Key{}}
	if o.Will != 0 {
		return max(e.now[id], e.before[id])
	}
	return max(e.now[id], e.before[id], e.now[all], e.before[all])
}
