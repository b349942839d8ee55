package limits

import (
	"fmt"
	"math"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// A message is one entry of the replicated log. Every node copies that entry several times, and
// applies nothing else meanwhile. On a busy machine, a very large entry stalls a node until its
// lease ends, which disconnects all its clients. So the publisher's node refuses a large message
// that would enter the log. Other messages only have to fit into Limits.MaximumPacketSize.

// DefaultLogLimit is the size of the largest message that enters the log, in bytes, unless the user
// has chosen a larger MaximumPacketSize.
const DefaultLogLimit = 20 << 20

// commandOverhead is the space that a command of the replicated log needs in addition to its
// largest message, for smaller messages and headers.
const commandOverhead = 2 << 20

// fitIntoLog lowers l.MaximumPacketSize to what one command can carry, and returns the size of the
// largest message that may enter the log. isChosen says that the size is not a default.
func (s *Set) fitIntoLog(l *Limits, isChosen bool) (logLimit int) {
	if s.cfg.MaxCommand == nil {
		return math.MaxInt
	}
	const setting = "Limits.MaximumPacketSize (mqtt.options.capabilities.maximum-packet-size)"
	asked := l.MaximumPacketSize
	most := uint32(max(s.cfg.MaxCommand()-commandOverhead, commandOverhead))
	l.MaximumPacketSize = min(asked, most)
	switch {
	case asked > most:
		say := s.cfg.Log.Debug
		if isChosen {
			say = s.cfg.Log.Warn
		}
		say("the cluster lowers the maximum packet size, and refuses a message above "+
			"largest_stored if it must replicate it", "setting", setting, "asked", asked,
			"in_force", most, "largest_stored", min(most, DefaultLogLimit))
	case asked == most: // a program may have passed back what Limits has returned
	case isChosen && asked > DefaultLogLimit:
		s.cfg.Log.Warn("messages of the maximum packet size may cost nodes their leases if they are "+
			"retained or queued", "setting", setting, "in_force", asked, "safe", DefaultLogLimit)
		return math.MaxInt
	}
	return DefaultLogLimit
}

// FitsIntoLog reports whether a message may enter the replicated log. size is that of its packet.
func (s *Set) FitsIntoLog(size int) bool { return size <= s.Load().logLimit }

// TooLargeForLog returns the error for a message that does not fit.
func (s *Set) TooLargeForLog(size int) *errs.Error {
	return &errs.Error{
		ReasonCode: packets.PacketTooLarge,
		Reason: fmt.Sprintf("the message has %d bytes, and a cluster retains or queues at most "+
			"%d, unless Limits.MaximumPacketSize (mqtt.options.capabilities.maximum-packet-size) "+
			"is set to more, and to less than %d", size, s.Load().logLimit,
			s.cfg.MaxCommand()-commandOverhead),
	}
}
