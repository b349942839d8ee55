package engine

import (
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/memory"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// When only the reserve of the memory limit is left, clients still connect, publish and receive,
// but cannot add what would stay after their connections. Package memory says why.

// Nor can one connection keep much. These sizes are enough for a device or a tool.
const (
	modestSubscriptions = 100
	modestTopic         = 256     // bytes of a filter, or of a topic with an alias
	modestConnect       = 4 << 10 // bytes of the ClientID, the User Name and the will
)

var errNoMemoryForAlias = &errs.Error{
	ReasonCode: packets.QuotaExceeded,
	Reason:     "the server has no memory for the Topic Alias of such a long topic",
}

var errOnlyReserve = &errs.Error{
	ReasonCode: packets.QuotaExceeded,
	Reason:     "the server has no memory for further persistent sessions or subscriptions",
}

// Memory returns the Budget of WithMemoryLimit. Without a limit it refuses nothing.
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
func (s *Session) lacksMemoryForSubscription(filter string) bool {
	isModest := s.expiry == 0 && s.subs.Len() < modestSubscriptions && len(filter) <= modestTopic
	return s.conn != nil && s.conn.local == nil && !isModest && s.b.refusesLasting()
}

// lacksMemoryForConnect reports whether a CONNECT is refused.
func (b *Broker) lacksMemoryForConnect(p *packets.Connect) bool {
	size := len(p.ClientID) + len(p.UserName.Value)
	if w := p.Will; w != nil {
		size += core.SizeOf(w.TopicName, w.Payload, &w.Properties)
	}
	return b.memory.Over() || size > modestConnect && b.memory.InReserve()
}

// cleanLimits returns the limits for a session that ends with its connection, or nil if they are l.
// Its queue cannot go to the disk, so the default size follows the memory limit. Publishers then
// wait for a slow subscriber before limits_shed.go would drop its messages.
func (b *Broker) cleanLimits(l Limits) *activeLimits {
	most := 2 * int64(memory.LargestMessage(b.MemoryLimit()))
	clean := l
	clean.overflow = overflow{}
	if l.QueuedBytes == defaultQueuedBytes && most < defaultQueuedBytes {
		clean.QueuedBytes = int(most)
	}
	if clean == l {
		return nil
	}
	return b.newActiveLimits(clean)
}

// lacksMemoryToRetain reports whether a retained message is refused. One that replaces a message of
// about its size is not, so that devices can go on reporting their state.
func (b *Broker) lacksMemoryToRetain(p *packets.Publish, publisher string) bool {
	if len(p.Payload) == 0 || !b.memory.InReserve() {
		return false
	}
	slack := 64
	if b.memory.FarInReserve() { // many small steps would fill the reserve too
		slack = 0
	}
	m := core.Message{
		TopicName: p.TopicName, Payload: p.Payload, Publisher: publisher,
		Properties: core.ForwardedProperties(&p.Properties),
	}
	old, replaces := b.retainedStore.Get(p.TopicName)
	if replaces && m.Memory() <= old.Memory()+slack {
		return false
	}
	return b.refusesLasting()
}
