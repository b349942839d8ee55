package inproc

import (
	"strconv"
	"sync"

	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// An application may publish several parts of a message that it has received. Their IDs include the
// topic and the payload, so only equal parts need different keys, and these are numbered. If the
// message is delivered again, its parts then get the same IDs in whatever order they are published.

// parts counts the equal parts that were published for one Delivery.
type parts struct {
	mu     sync.Mutex
	counts map[core.ID]int
}

// KeyForPart returns the key for a message that the application has made of the delivered one. list
// has the key of the delivered message.
func (d *Delivery) KeyForPart(topic string, payload []byte, list []packets.UserProperty) string {
	p := d.parts.Load()
	for ; p == nil; p = d.parts.Load() {
		d.parts.CompareAndSwap(nil, &parts{counts: make(map[core.ID]int)})
	}
	// The new key decides whether the stated time tells two parts apart.
	key := core.KeyFor(d.ID.Bytes(), list)
	part := core.Keyed{TopicName: topic, Payload: payload, UserProperties: core.WithKey(list, key)}
	contents, _ := part.ID()
	p.mu.Lock()
	p.counts[contents]++
	number := p.counts[contents]
	p.mu.Unlock()

	if number > 1 {
		key += " " + strconv.Itoa(number)
	}
	return key
}

// forgetParts is called before each call of a Handler, because a repeated call publishes the same
// parts again.
func (d *Delivery) forgetParts() { d.parts.Store(nil) }
