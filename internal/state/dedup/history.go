package dedup

import (
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
)

// While a session moves, its new owner collects the messages for it. The session may already have
// received some of them at its previous owner, from an earlier transmission. The new owner cannot
// always know this from the committed deliveries: some are local to the previous owner, and some
// may be forgotten when the session arrives, because their exchanges are over. So the previous
// owner sends its History of the session.

// History says which messages a session has received at its previous owner. The values are the
// logical times at which the exchanges started.
type History struct {
	byFilter  map[historyKey]uint64 // for one filter
	committed map[historyKey]uint64 // for all filters
}

type historyKey struct {
	publisher string
	exchange  Key
	filter    string
}

// Has reports whether the session has received a message because of a filter. h and o may be nil. A
// History does not learn of the ends of exchanges, so Has needs free: the result of FreeSince at
// the time when the message arrived.
func (h *History) Has(publisher string, o *session.Origin, filter string, free uint64) bool {
	if h == nil || o == nil {
		return false
	}
	repeats := func(at uint64) bool { return at >= free && Repeats(o, at) }
	return repeats(h.committed[historyKey{publisher, KeyOf(o), ""}]) ||
		repeats(h.byFilter[historyKey{publisher, KeyOf(o), filter}])
}

// FreeSince returns the logical time at which the previous exchange with the packet identifier of a
// message ended, or 0 if that is not known.
func (x *Registry) FreeSince(publisher string, o *session.Origin) uint64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	if end := x.ended.last(publisher, o); end <= o.At {
		return end
	}
	return 0 // the exchange of the message is over itself
}

// TakeArriving is Take for a session that is moving to this node. It returns false only if this
// node has given the session another transmission. What the previous owner has received does not
// count: it may have come after the session was transferred, and Retract removes it only when the
// move is committed. The History says what came before.
func (x *Registry) TakeArriving(publisher string, o *session.Origin, to Recipient) (first bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.ended.has(publisher, o) {
		return true
	}
	ex := x.exchange(publisher, KeyOf(o))
	for _, d := range ex.deliveries.of(to.id()) {
		if d.local && d.covers(to) && Repeats(o, d.at) {
			return o.At == d.at
		}
	}
	x.add(&delivery{Recipient: to, ex: ex, at: o.At, local: true})
	return true
}

// AppendHistory appends the History of a session that moves to another node.
func (x *Registry) AppendHistory(b []byte, clientID string) []byte {
	x.mu.Lock()
	defer x.mu.Unlock()
	n := uint64(0)
	var list []byte
	for d := x.bySession[clientID]; d != nil; d = d.next {
		n++
		list = codec.AppendBool(list, d.committed)
		list = codec.AppendString(codec.AppendString(list, d.ex.publisher), d.Filter)
		list = record.AppendOrigin(list, d.ex.origin(d.at))
	}
	return append(codec.AppendUint(b, n), list...)
}

func (ex *exchange) origin(at uint64) *session.Origin {
	return &session.Origin{PacketID: ex.key.PacketID, Will: ex.key.Will, At: at}
}

// ReadHistory reads what AppendHistory wrote. It adds the deliveries that were local to the
// previous owner, unless their exchanges are over. The committed ones are in the Registry already,
// or their exchanges are over. It replaces no delivery, since a History does not say whether two
// transmissions belong to the same exchange.
func (x *Registry) ReadHistory(r *codec.Reader, clientID string) *History {
	h := &History{make(map[historyKey]uint64), make(map[historyKey]uint64)}
	for range r.Count() {
		committed := r.Bool()
		publisher := r.String()
		filter := r.String()
		o := record.ReadOrigin(r)
		if r.Err() != nil {
			break
		}
		key := historyKey{publisher: publisher, exchange: KeyOf(o)}
		if committed {
			h.committed[key] = max(h.committed[key], o.At)
			continue
		}
		key.filter = filter
		h.byFilter[key] = max(h.byFilter[key], o.At)
		x.TakeArriving(publisher, o, Recipient{Kind: Session, Name: clientID, Filter: filter})
	}
	return h
}
