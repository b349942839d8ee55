package engine

import (
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/packets"
)

// When only the reserve of the memory limit is left, clients still connect, publish and receive,
// but cannot add what would stay after their connections. Package memory says why.

var errOnlyReserve = &errs.Error{
	ReasonCode: packets.QuotaExceeded,
	Reason:     "the server has no memory for further persistent sessions or their subscriptions",
}

// Memory returns the Budget of WithMemoryLimit. It is nil without a limit, and can be used anyway.
func (b *Broker) Memory() *memory.Budget { return b.memory }

// refusesLasting reports whether something that would stay is refused, and counts that.
func (b *Broker) refusesLasting() bool {
	if !b.memory.InReserve() {
		return false
	}
	b.counters.NoMemory.Add(1)
	return true
}

// lacksMemoryForSession reports whether a new session is refused. The program's own never are.
func (b *Broker) lacksMemoryForSession(c *Conn, settings *ConnectSettings) bool {
	return c.local == nil && settings.SessionExpiryInterval > 0 && b.refusesLasting()
}

// lacksMemoryForSubscription reports whether a new subscription is refused. Those of sessions that
// are restored or moved never are. The caller holds s.mu.
func (s *Session) lacksMemoryForSubscription() bool {
	return s.conn != nil && s.conn.local == nil && s.expiry > 0 && s.b.refusesLasting()
}

// lacksMemoryToRetain reports whether a retained message is refused. One that replaces a message of
// about its size is not, so that devices can go on reporting their state.
func (b *Broker) lacksMemoryToRetain(p *packets.Publish) bool {
	const slack = 64
	if len(p.Payload) == 0 || !b.memory.InReserve() {
		return false
	}
	old, replaces := b.retainedStore.Get(p.TopicName)
	if replaces && sizeOfPublish(p) <= old.Size()+slack {
		return false
	}
	return b.refusesLasting()
}
