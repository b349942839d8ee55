package mqtt

import (
	"context"
	"sync"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// The reader of the connection must not wait for space in this broker, because it also reads the
// acknowledgements of outgoing messages. So the bridge holds a refused message of QoS 1 or 2
// without an answer, and the later ones behind it, as the broker does for a client. Another
// goroutine waits for their turn. They are forgotten with the connection, and the other broker
// sends them again.

// maxHeldBytes limits the payloads that are held, except for a single one. A message beyond it ends
// the connection, once the held ones are accepted.
const maxHeldBytes = 4 << 20

// arrival is an incoming message.
type arrival struct {
	conn    context.Context //nolint:containedctx // it ends with the message's connection
	message shoal.Message
	from    delivery.Origin
	then    func(error)
}

// heldArrivals are the incoming messages that wait, oldest first.
type heldArrivals struct {
	added chan struct{}

	mu      sync.Mutex
	list    []arrival
	bytes   int
	refusal error // of the message that has started the list, or nil if that is empty
}

// publishOrHold publishes an incoming message, or holds it. Only the reader calls it.
func (c *crossing) publishOrHold(conn context.Context, m shoal.Message, from delivery.Origin,
	then func(error),
) {
	if m.QoS == 0 {
		c.inbound.Publish(c.inBurst, m, from, then)
		return
	}
	refusal := c.held.cause()
	if refusal == nil {
		refusal = c.inbound.TryPublish(c.inBurst, m, from, then)
	}
	if refusal != nil && !c.held.add(arrival{conn, m, from, then}, refusal) {
		then(refusal)
	}
}

// releaseHeld publishes the held messages until ctx ends.
func (c *crossing) releaseHeld(ctx context.Context) {
	for syncx.Await(ctx, c.held.added) == nil {
		for a, ok := c.held.first(); ok; a, ok = c.held.first() {
			c.release(&a)
			c.held.removeFirst()
		}
	}
}

// release publishes a held message in its turn, unless its connection ends before.
func (c *crossing) release(a *arrival) {
	for a.conn.Err() == nil {
		err := c.inbound.TryPublish(a.conn, a.message, a.from, a.then)
		if err == nil {
			c.problems.Clear(partLocal)
			return
		}
		if a.conn.Err() == nil {
			c.reportLocal(err)
		}
		syncx.Sleep(a.conn, firstPause)
	}
	a.then(a.conn.Err())
}

// cause returns why messages are held, or nil if there are none.
func (h *heldArrivals) cause() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.refusal
}

// add returns false if there is no space for the message.
func (h *heldArrivals) add(a arrival, refusal error) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.list) > 0 && h.bytes+len(a.message.Payload) > maxHeldBytes {
		return false
	}
	h.list = append(h.list, a)
	h.bytes += len(a.message.Payload)
	h.refusal = refusal
	syncx.Notify(h.added)
	return true
}

func (h *heldArrivals) first() (_ arrival, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.list) == 0 {
		return arrival{}, false
	}
	return h.list[0], true
}

func (h *heldArrivals) removeFirst() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.bytes -= len(h.list[0].message.Payload)
	h.list[0] = arrival{}
	h.list = h.list[1:]
	if len(h.list) == 0 {
		h.refusal = nil
	}
}
