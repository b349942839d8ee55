package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/broker/limits"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Limits.MessageExpiryMaximum shortens the expiry of a message once, when it is published. A stream
// has limits of its own, so it gets a copy with the expiry that the publisher has set. For that, a
// routed message carries the difference, also to other nodes.

// shortenedLevel is the format level from which a forwarded message has that difference.
const shortenedLevel = 11

// limitExpiry is limits.Set.LimitExpiry, but returns 0 while other nodes cannot be told the result.
func (b *Broker) limitExpiry(p *packets.Publish) (shortened uint32) {
	shortened = b.limits.LimitExpiry(p)
	if shortened != 0 && b.cluster != nil && !b.cluster.HasLevel(shortenedLevel) {
		return 0
	}
	return shortened
}

// messageFor returns the message for the queue of a session.
func (r *Routed) messageFor(s *Session) *core.Message {
	if r.shortened == 0 || !s.isStream() {
		return r.Message()
	}
	m := *r.Message()
	if r.shortened == limits.HadNoExpiry {
		m.Expires = 0
	} else {
		m.Expires += int64(r.shortened) * int64(time.Second)
	}
	return &m
}
