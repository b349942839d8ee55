package limits

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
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

const (
	// MemoryTimeout is how long a publisher waits for free memory before its message is refused.
	MemoryTimeout      = 2 * time.Second
	memoryPollInterval = 20 * time.Millisecond
)

// LargeMessage is the size above which HoldsBackLarge concerns a message.
const LargeMessage = 64 << 10

// The errors for a CONNECT, and for a later packet, while there is no free memory.
var (
	ErrNoMemory = &errs.Error{
		ReasonCode: packets.ServerBusy,
		Reason:     "the server has no memory for more; connect again later",
	}
	ErrNoMemoryForMore = &errs.Error{
		ReasonCode: packets.QuotaExceeded,
		Reason:     "the server has no memory for more; publish again later",
	}
)

// SetShortage takes steps 2 and 4 of limits.Shedder, or ends them.
func (s *Set) SetShortage(isShort, holdsBackLarge bool) {
	s.shortOfMemory.Store(isShort)
	s.holdsBackLarge.Store(holdsBackLarge)
}

// HoldsBackLarge reports whether large messages are refused, and stay in their backlogs.
func (s *Set) HoldsBackLarge() bool { return s.holdsBackLarge.Load() }

// LacksMemoryFor reports whether a message is refused because memory is short. omitted is the
// number of its bytes that p lacks, which is usually 0.
func (s *Set) LacksMemoryFor(p *packets.Publish, omitted int, publisher string) bool {
	return s.cfg.Memory.Over() || p.Retain && s.lacksMemoryToRetain(p, omitted, publisher) ||
		s.HoldsBackLarge() && p.QoS > 0 && sizeOf(p)+omitted > LargeMessage
}

// LacksMemoryForSubscription reports whether a client that has so many gets no further one.
func (s *Set) LacksMemoryForSubscription(filter string, has int, isPersistent bool) bool {
	isModest := !isPersistent && has < modestSubscriptions && len(filter) <= modestTopic
	return !isModest && s.RefusesLasting()
}

// LacksMemoryForAlias reports whether a Topic Alias for a topic is refused.
func (s *Set) LacksMemoryForAlias(topic string) bool {
	return len(topic) > modestTopic && s.RefusesLasting()
}

// AwaitMemory waits up to MemoryTimeout until n more bytes may be used, and reports whether they
// may.
func (s *Set) AwaitMemory(ctx context.Context, n int) bool {
	ctx, cancel := context.WithTimeout(ctx, MemoryTimeout)
	defer cancel()
	tick := time.NewTicker(memoryPollInterval)
	defer tick.Stop()
	for !s.cfg.Memory.Fits(n) {
		select {
		case <-tick.C:
		case <-ctx.Done():
			s.cfg.Counters.NoMemory.Add(1)
			return false
		}
	}
	return true
}

// RefusesLasting reports whether something that would stay is refused, and counts that.
func (s *Set) RefusesLasting() bool {
	if !s.cfg.Memory.InReserve() {
		return false
	}
	s.cfg.Counters.NoMemory.Add(1)
	return true
}

// LacksMemoryForConnect reports whether a CONNECT is refused.
func (s *Set) LacksMemoryForConnect(p *packets.Connect) bool {
	size := len(p.ClientID) + len(p.UserName.Value)
	if w := p.Will; w != nil {
		size += core.SizeOf(w.TopicName, w.Payload, &w.Properties)
	}
	return s.cfg.Memory.Over() || size > modestConnect && s.cfg.Memory.InReserve()
}

// lacksMemoryToRetain reports whether a retained message is refused. One that replaces a message of
// about its size is not, so that devices can go on reporting their state.
func (s *Set) lacksMemoryToRetain(p *packets.Publish, omitted int, publisher string) bool {
	if len(p.Payload) == 0 || !s.cfg.Memory.InReserve() {
		return false
	}
	slack := 64
	if s.cfg.Memory.FarInReserve() { // many small steps would fill the reserve too
		slack = 0
	}
	m := core.Message{
		TopicName: p.TopicName, Payload: p.Payload, Publisher: publisher,
		Properties: core.ForwardedProperties(&p.Properties),
	}
	old, replaces := s.cfg.Retained.Get(p.TopicName)
	return !replaces || m.Memory()+omitted > old.Memory()+slack
}
