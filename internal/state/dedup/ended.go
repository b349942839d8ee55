package dedup

import (
	"maps"

	"github.com/shoalmq/shoal/internal/state/session"
)

// News of an exchange may arrive after the exchange is over. For example, the previous owner of a
// session tells the next one which messages the session has received, or the next owner records a
// message that both owners have got. If such a late delivery were recorded, nothing would remove
// it, and the message of a later exchange with the same packet identifier would be taken for a
// duplicate. So the Registry remembers for a while which exchanges have ended.

// endedLimit is the least number of ends that are remembered. Deliveries are late by seconds only.
const endedLimit = 1 << 15

// ended has the exchanges that have ended last. When now is full, it replaces before.
type ended struct{ now, before ends }

// ends has the logical times of ends. Every new session adds one for all exchanges of its client,
// so those have a map with smaller keys.
type ends struct {
	single map[endedKey]uint64
	all    map[string]uint64 // by publisher; see EndAll
}

func (e *ends) len() int { return len(e.single) + len(e.all) }

func (e *ends) clone() ends { return ends{maps.Clone(e.single), maps.Clone(e.all)} }

// each passes an end of all exchanges with the zero Key.
func (e *ends) each(yield func(endedKey, uint64) bool) {
	for id, at := range e.single {
		if !yield(id, at) {
			return
		}
	}
	for publisher, at := range e.all {
		if !yield(endedKey{publisher: publisher}, at) {
			return
		}
	}
}

type endedKey struct {
	publisher string
	exchange  Key
}

// add records that an exchange has ended if it started before a logical time. The zero Key stands
// for all exchanges that are not wills.
func (e *ended) add(publisher string, key Key, at uint64) {
	if e.now.len() >= endedLimit {
		e.now, e.before = ends{}, e.now
	}
	if e.now.all == nil {
		e.now = ends{make(map[endedKey]uint64), make(map[string]uint64)}
	}
	if key == (Key{}) {
		e.now.all[publisher] = max(e.now.all[publisher], at)
		return
	}
	id := endedKey{publisher, key}
	e.now.single[id] = max(e.now.single[id], at)
}

// has reports whether the exchange of a message is over.
func (e *ended) has(publisher string, o *session.Origin) bool {
	return o.At < e.last(publisher, o)
}

// last returns the logical time of the last end of an exchange with the Key of a message, or 0.
func (e *ended) last(publisher string, o *session.Origin) uint64 {
	id := endedKey{publisher, KeyOf(o)}
	last := max(e.now.single[id], e.before.single[id])
	if o.Will != 0 {
		return last
	}
	return max(last, e.now.all[publisher], e.before.all[publisher])
}

// End forgets an exchange if it had started before a logical time.
func (x *Registry) End(publisher string, key Key, before uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.ended.add(publisher, key, before)
	if ex := x.byPublisher[publisher][key]; ex != nil {
		x.forget(ex, before)
	}
}

// EndAll forgets all exchanges that a publisher had started before a logical time, when its session
// has ended. Wills are not forgotten, since they are published now.
func (x *Registry) EndAll(publisher string, before uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.ended.add(publisher, Key{}, before)
	for key, ex := range x.byPublisher[publisher] {
		if key.Will == 0 {
			x.forget(ex, before)
		}
	}
}

// forget removes what is known of an exchange from before a logical time. The caller holds x.mu.
func (x *Registry) forget(ex *exchange, before uint64) {
	if ex.at < before {
		ex.at = 0
	}
	x.drop(ex, func(d *delivery) bool { return d.at < before })
	x.removeIfEmpty(ex)
}

// removeIfEmpty removes an exchange without deliveries. The caller holds x.mu.
func (x *Registry) removeIfEmpty(ex *exchange) {
	if ex.at != 0 || ex.deliveries.len() > 0 {
		return
	}
	exchanges := x.byPublisher[ex.publisher]
	delete(exchanges, ex.key)
	if len(exchanges) == 0 {
		delete(x.byPublisher, ex.publisher)
	}
}

// Retract removes the committed deliveries of the entries of a session whose numbers are greater
// than after. An earlier owner received these entries after it had transferred the session, so the
// session does not have them. If this node, as the next owner, has given the same message to the
// session, the delivery remains as a local one.
func (x *Registry) Retract(clientID string, after uint64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	var next *delivery
	for d := x.bySession[clientID]; d != nil; d = next {
		next = d.next
		switch {
		case !d.committed || d.Seq <= after:
		case d.local:
			d.committed = false
			d.Seq = 0
		default:
			x.remove(d)
			x.removeIfEmpty(d.ex)
		}
	}
}

// ForgetLocal forgets all local deliveries when this node has been evicted, since the
// nodes that now have its sessions may not know of them.
func (x *Registry) ForgetLocal() {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, exchanges := range x.byPublisher {
		for _, ex := range exchanges {
			ex.at = 0
			for d := range ex.deliveries.all() {
				x.forgetLocal(d)
			}
			x.removeIfEmpty(ex)
		}
	}
}

// ForgetLocalOf forgets the local deliveries to a session that leaves this node.
func (x *Registry) ForgetLocalOf(clientID string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	var next *delivery
	for d := x.bySession[clientID]; d != nil; d = next {
		next = d.next
		x.forgetLocal(d)
		x.removeIfEmpty(d.ex)
	}
}

// forgetLocal leaves of a delivery only what all nodes know, so that Retract removes it here as on
// the other nodes. The caller holds x.mu.
func (x *Registry) forgetLocal(d *delivery) {
	d.local = false
	if !d.committed {
		x.remove(d)
	}
}
