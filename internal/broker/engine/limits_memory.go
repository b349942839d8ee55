package engine

import (
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/packets"
)

// Package limits says what is refused when memory is short.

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

// lacksMemoryForSubscription reports whether a new subscription is refused. Those of sessions that
// are restored or moved never are. The caller holds s.mu.
func (s *Session) lacksMemoryForSubscription(filter string) bool {
	return s.conn != nil && s.conn.local == nil &&
		s.b.limits.LacksMemoryForSubscription(filter, s.subs.Len(), s.expiry > 0)
}
