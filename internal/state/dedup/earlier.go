package dedup

import (
	"math/big"
	"time"
)

// EarlierExchanges are the QoS 2 exchanges that a client has left open on earlier connections.
type EarlierExchanges struct {
	known bool
	ids   map[uint16]bool // if they are known; may be nil

	// Until then, used has a bit for each identifier that the connection has used.
	used    big.Int
	nextAsk time.Time
}

// Use records a PUBLISH or a PUBREL, and reports whether it may belong to an earlier exchange. The
// next message with that identifier is a new one, even if a node has not heard of the end yet.
func (x *EarlierExchanges) Use(id uint16) (earlier bool) {
	if !x.known {
		earlier = x.used.Bit(int(id)) == 0
		x.used.SetBit(&x.used, int(id), 1)
		return earlier
	}
	earlier = x.ids[id]
	delete(x.ids, id)
	if len(x.ids) == 0 {
		x.ids = nil
	}
	return earlier
}

// ShouldAsk reports whether it is time to ask the nodes for the open exchanges.
func (x *EarlierExchanges) ShouldAsk(now time.Time) bool { return !x.known && now.After(x.nextAsk) }

// AskAgainAt sets the time of the next attempt, in case that the nodes do not answer.
func (x *EarlierExchanges) AskAgainAt(at time.Time) { x.nextAsk = at }

// Learn records the packet identifiers that the nodes have answered.
func (x *EarlierExchanges) Learn(ids []uint16) {
	var open map[uint16]bool
	if len(ids) > 0 {
		open = make(map[uint16]bool, len(ids))
	}
	for _, id := range ids {
		if x.used.Bit(int(id)) == 0 {
			open[id] = true
		}
	}
	*x = EarlierExchanges{known: true, ids: open}
}
