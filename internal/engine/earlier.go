package engine

import (
	"maps"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/topics"
)

// When a node is lost, its heirs get all messages whose acceptance had not reached their senders.
// The lost node may have handled some of these before a client subscribed, and may have sent that
// client later ones. The heir must not deliver the earlier ones now (guarantee 8).
//
// So a node gives each batch a serial when it sends it, and a message that goes to an heir keeps
// the serial of its first batch. A subscription of a persistent session records the serial of the
// last batch from each node that was completely handled before the subscription existed.
//
// The IDs of the messages cannot replace the serials, because the messages of different publishers
// do not arrive in the order of their IDs.

// serial identifies a batch among all that one run of a node has sent, to any node. Its Origin is
// that of the node's messages, and its Number grows with each batch.
type serial = msgID

// handledBatches has, for each other node, the last batch that this node has completely handled.
type handledBatches struct {
	mu   sync.Mutex
	from map[string]serial
}

func (h *handledBatches) add(node string, batch serial) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.from == nil {
		h.from = make(map[string]serial)
	}
	h.from[node] = batch
}

// forget deletes the entry of a lost node, which sends no message again.
func (h *handledBatches) forget(node string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.from, node)
}

// all returns the present entries, or nil if there are none.
func (h *handledBatches) all() *earlierBatches {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.from) == 0 {
		return nil
	}
	last := slices.AppendSeq(make(earlierBatches, 0, len(h.from)), maps.Values(h.from))
	return &last
}

// earlierBatches has the last batch from each node that was handled before a subscription existed.
type earlierBatches []serial

// noteEarlier sets sub.earlier for a subscription that a client makes. The subscription must not be
// in the index yet, so that none of these batches can have reached it. One that replaces another
// one continues it [MQTT-3.8.4-4]. The caller holds s.mu.
func (s *session) noteEarlier(sub, old *subscription) {
	switch {
	case old != nil:
		sub.earlier = old.earlier
	case s.conn != nil && s.durable && !sub.shared && s.b.cluster != nil:
		sub.earlier = s.withoutOverlap(sub, s.b.cluster.handled.all())
	}
}

// maxOverlapChecks limits the work for one SUBSCRIBE. In a session with more subscriptions, a new
// one excludes no message. So it may get one late, but loses none.
const maxOverlapChecks = 64

// withoutOverlap removes from e the batches that the session gets through a subscription that
// overlaps sub, since the client may replace that one by sub. The caller holds s.mu.
func (s *session) withoutOverlap(sub *subscription, e *earlierBatches) *earlierBatches {
	if e == nil || len(s.subs) > maxOverlapChecks {
		return nil
	}
	for _, other := range s.subs {
		if other == sub || other.shared || !topics.Overlap(other.match, sub.match) {
			continue
		}
		for i, last := range *e {
			(*e)[i].Number = min(last.Number, other.earlier.lastOf(last.Origin))
		}
	}
	return e
}

// lastOf returns the Number of the last earlier batch with this Origin, or 0. e may be nil.
func (e *earlierBatches) lastOf(origin uint64) uint64 {
	if e != nil {
		for _, last := range *e {
			if last.Origin == origin {
				return last.Number
			}
		}
	}
	return 0
}

// isEarlierThan reports whether the message had been sent to a lost node before the subscription
// existed.
func (r *routing) isEarlierThan(sub *subscription) bool {
	return r.firstBatch != 0 && r.firstBatch <= sub.earlier.lastOf(r.id.Origin)
}

func (e *earlierBatches) appendTo(b []byte) []byte {
	b = codec.AppendUint(b, uint64(len(*e)))
	for _, last := range *e {
		b = codec.AppendUint(codec.AppendUint(b, last.Origin), last.Number)
	}
	return b
}

// readEarlierBatches reads what appendTo wrote.
func readEarlierBatches(r *codec.Reader) *earlierBatches {
	var e earlierBatches
	for range r.Count() {
		e = append(e, serial{Origin: r.Uint(), Number: r.Uint()})
	}
	return &e
}
