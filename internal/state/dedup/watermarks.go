package dedup

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

// When a node fails, its successors get all messages that it had not acknowledged to their senders.
// The failed node may have handled some of these before a client subscribed, and may have sent that
// client later ones. The successor must not deliver the earlier ones now (guarantee 8).
//
// So a node gives each batch a serial when it sends it, and a message that goes to a successor
// keeps the serial of its first batch. A subscription of a persistent session records the serial of
// the last batch from each node that was completely handled before the subscription existed.
//
// The IDs of the messages cannot replace the serials, because the messages of different publishers
// do not arrive in the order of their IDs.

// Serial identifies a batch among all that one run of a node has sent, to any node. Its Origin is
// that of the node's messages, and its Number grows with each batch.
type Serial = session.ID

// HandledBatches has, for each other node, the last batch that this node has completely handled.
type HandledBatches struct {
	mu   sync.Mutex
	from map[string]Serial
	last atomic.Pointer[Watermarks] // see Share
}

// Add records that a batch from node was completely handled.
func (h *HandledBatches) Add(node string, batch Serial) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.from == nil {
		h.from = make(map[string]Serial)
	}
	h.from[node] = batch
}

// Forget deletes the entry of a failed node, which sends no message again.
func (h *HandledBatches) Forget(node string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.from, node)
}

// All returns the present entries, or nil if there are none.
func (h *HandledBatches) All() *Watermarks {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.from) == 0 {
		return nil
	}
	last := slices.AppendSeq(make(Watermarks, 0, len(h.from)), maps.Values(h.from))
	return &last
}

// Share returns its last result if that equals marks, so that subscriptions need no copy each.
func (h *HandledBatches) Share(marks *Watermarks) *Watermarks {
	last := h.last.Load()
	differs := func(s Serial) bool { return !slices.Contains(*last, s) }
	if last != nil && len(*last) == len(*marks) && !slices.ContainsFunc(*marks, differs) {
		return last
	}
	h.last.Store(marks)
	return marks
}

// Watermarks has the last batch from each node that was handled before a subscription existed.
type Watermarks []Serial

// LastOf returns the Number of the last earlier batch with this Origin, or 0. marks may be nil.
func (marks *Watermarks) LastOf(origin uint64) uint64 {
	if marks != nil {
		for _, last := range *marks {
			if last.Origin == origin {
				return last.Number
			}
		}
	}
	return 0
}

// AppendTo appends the encoding of marks to b.
func (marks *Watermarks) AppendTo(b []byte) []byte {
	b = codec.AppendUint(b, uint64(len(*marks)))
	for _, last := range *marks {
		b = codec.AppendUint(codec.AppendUint(b, last.Origin), last.Number)
	}
	return b
}

// ReadWatermarks reads what AppendTo wrote.
func ReadWatermarks(r *codec.Reader) *Watermarks {
	var marks Watermarks
	for range r.Count() {
		marks = append(marks, Serial{Origin: r.Uint(), Number: r.Uint()})
	}
	return &marks
}
