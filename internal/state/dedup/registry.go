package dedup

import (
	"sync"

	"github.com/shoalmq/shoal/internal/state/session"
)

// Registry records who has received the messages of the exchanges that are not over. All methods
// may be called from any goroutine.
type Registry struct {
	mu          sync.Mutex
	byPublisher map[string]map[Key]*exchange
	// bySession has the first delivery to each session. The others follow in a linked list.
	bySession map[string]*delivery
	ended     ended
}

// Key identifies an exchange among those of one publisher. A will counts as an exchange, which is
// over when the will has been published or was cancelled.
type Key struct {
	PacketID uint16
	Will     uint64 // the epoch of the will's connection; 0 for a PUBLISH
}

// KeyOf returns the Key of an exchange.
func KeyOf(o *session.Origin) Key { return Key{o.PacketID, o.Will} }

// exchange is an exchange of a publisher with the deliveries of its message.
type exchange struct {
	publisher string
	key       Key
	// at is for the sessions of this node that end with their connections. It is the logical time
	// at which the last exchange started whose message they have received, 0 if there was none.
	at         uint64
	deliveries deliveries
}

// Repeats reports whether a message repeats that of an exchange which started at a logical time.
// Otherwise it belongs to a later exchange with the same packet identifier. A will has no later
// exchange, but its logical times may differ, if two nodes publish it that have applied different
// numbers of commands.
func Repeats(o *session.Origin, at uint64) bool {
	return at != 0 && (o.Will != 0 || o.At <= at || at < o.Again)
}

// Reset forgets everything.
func (x *Registry) Reset() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.byPublisher = make(map[string]map[Key]*exchange)
	x.bySession = make(map[string]*delivery)
	x.ended = ended{}
}

// exchange returns the exchange of a publisher with a key, and starts it if there is none. The
// caller holds x.mu.
func (x *Registry) exchange(publisher string, key Key) *exchange {
	exchanges := x.byPublisher[publisher]
	if exchanges == nil {
		exchanges = make(map[Key]*exchange)
		x.byPublisher[publisher] = exchanges
	}
	ex := exchanges[key]
	if ex == nil {
		ex = &exchange{publisher: publisher, key: key}
		exchanges[key] = ex
	}
	return ex
}

// Arrive records that a message is being given to the sessions of this node that end with their
// connections. It returns false if they have received the message before.
func (x *Registry) Arrive(publisher string, o *session.Origin) (first bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.ended.has(publisher, o) {
		return true
	}
	ex := x.exchange(publisher, KeyOf(o))
	if Repeats(o, ex.at) {
		return false
	}
	ex.at = o.At
	return true
}

// Take records that this node gives a message to a recipient, unless the exchange is over. It
// returns false if the recipient has received the message from another transmission. If again is
// set, Take also returns false if the recipient has received the message from the same
// transmission: while a session moves, one transmission goes to both its old and its new owner,
// since the old one may not have stored the message.
func (x *Registry) Take(publisher string, o *session.Origin, to Recipient,
	again bool,
) (first bool) {
	return x.take(publisher, o, to, again, false)
}

// TakeAgreed is Take for a command that all nodes apply, so that all of them know of the delivery.
func (x *Registry) TakeAgreed(publisher string, o *session.Origin, to Recipient) (first bool) {
	return x.take(publisher, o, to, true, true)
}

func (x *Registry) take(publisher string, o *session.Origin, to Recipient,
	again, committed bool,
) (first bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.ended.has(publisher, o) {
		return true
	}
	ex := x.exchange(publisher, KeyOf(o))
	for _, d := range ex.deliveries.of(to.id()) {
		if d.covers(to) && Repeats(o, d.at) && (again || o.At != d.at) {
			return false
		}
	}
	old := ex.find(to)
	if old == nil {
		x.add(&delivery{Recipient: to, ex: ex, at: o.At, local: true, committed: committed})
		return true
	}
	if old.committed && old.at == o.At {
		old.local = true // the session's previous owner has it too, and all nodes know that already
		return true
	}
	old.Recipient = to
	old.at = o.At
	old.local = true
	old.committed = committed
	return true
}

// Agree records that all nodes know that a recipient has a message.
func (x *Registry) Agree(publisher string, o *session.Origin, to Recipient) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.ended.has(publisher, o) {
		return
	}
	ex := x.exchange(publisher, KeyOf(o))
	switch old := ex.find(to); {
	case old != nil && to.Kind == Session && !old.committed && old.at != o.At && Repeats(o, old.at):
		// The two owners of a moving session have different transmissions.
		x.add(&delivery{Recipient: to, ex: ex, at: o.At, committed: true})
	case old != nil && old.at <= o.At:
		old.at = o.At
		old.Seq = to.Seq
		old.committed = true
	case old == nil, to.Kind == Session && !old.committed: // ForgetLocalOf may remove old
		x.add(&delivery{Recipient: to, ex: ex, at: o.At, committed: true})
	}
}

// Has reports whether a recipient has received a message. o may be nil.
func (x *Registry) Has(publisher string, o *session.Origin, who Recipient) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.find(publisher, o, who) != nil
}

// HasAgreed reports whether all nodes know that a recipient has received a message. o may be nil.
// It returns false if the exchange is over, since a delivery then belongs to a later one.
func (x *Registry) HasAgreed(publisher string, o *session.Origin, who Recipient) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	d := x.find(publisher, o, who)
	return d != nil && d.committed && !x.ended.has(publisher, o)
}

// HasLocally reports whether a recipient has received a message, and only this node knows of it. It
// returns false if the exchange is over, since a delivery then belongs to a later one.
func (x *Registry) HasLocally(publisher string, o *session.Origin, who Recipient) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	d := x.find(publisher, o, who)
	return d != nil && !d.committed && !x.ended.has(publisher, o)
}

// find returns the delivery of a message to a recipient, nil if there was none. The caller holds
// x.mu.
func (x *Registry) find(publisher string, o *session.Origin, who Recipient) *delivery {
	if o == nil {
		return nil
	}
	ex := x.byPublisher[publisher][KeyOf(o)]
	if ex == nil {
		return nil
	}
	for _, d := range ex.deliveries.of(who.id()) {
		if d.covers(who) && Repeats(o, d.at) {
			return d
		}
	}
	return nil
}

// SessionsWith returns the ClientIDs of the sessions that have received a message.
func (x *Registry) SessionsWith(publisher string, o *session.Origin) (ids []string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if ex := x.byPublisher[publisher][KeyOf(o)]; ex != nil {
		for d := range ex.deliveries.all() {
			if d.Kind == Session && Repeats(o, d.at) {
				ids = append(ids, d.Name)
			}
		}
	}
	return ids
}

// PacketIDs returns the packet identifiers of a publisher's exchanges.
func (x *Registry) PacketIDs(publisher string) (ids []uint16) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for key := range x.byPublisher[publisher] {
		if key.Will == 0 {
			ids = append(ids, key.PacketID)
		}
	}
	return ids
}

// Len returns the number of exchanges.
func (x *Registry) Len() (n int) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, exchanges := range x.byPublisher {
		n += len(exchanges)
	}
	return n
}

// IsEmpty reports whether there are no exchanges.
func (x *Registry) IsEmpty() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.byPublisher) == 0
}
