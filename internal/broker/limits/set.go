package limits

import (
	"log/slog"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/metrics"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Config has what a Set asks and counts.
type Config struct {
	Capabilities Capabilities
	// MaxCommand returns the size of the largest entry of the replicated log. It may be nil.
	MaxCommand func() int
	PageLen    int // see core.Limits
	Room       core.RoomTeller
	Memory     *memory.Budget
	Accounts   *Accounts
	Retained   RetainedStore
	Tenants    *Tenants
	Counters   *metrics.Counters
	Log        *slog.Logger
}

// Set has the limits in force. Its methods may be called concurrently, after Init.
type Set struct {
	cfg    Config
	active atomic.Pointer[Active]
	// writeTimeoutSet: Limits.WriteTimeout is not the default.
	writeTimeoutSet atomic.Bool
	// These are set while Total has a limit for queued bytes, and for retained messages.
	limitsQueued, limitsRetained  atomic.Bool
	shortOfMemory, holdsBackLarge atomic.Bool // see SetShortage
}

// Init sets the first limits.
func (s *Set) Init(cfg Config, l Limits, total Total) {
	s.cfg = cfg
	s.Replace(l)
	s.ReplaceTotal(total)
}

// Load returns the limits for clients that have none of their own.
func (s *Set) Load() *Active { return s.active.Load() }

// Replace replaces the limits. It adds the defaults, and reduces the limits to what the cluster
// and the Capabilities allow.
func (s *Set) Replace(l Limits) {
	// The default stays one if the application passes back what Load has
	// returned.
	old := s.Load()
	s.writeTimeoutSet.Store(l.WriteTimeout != 0 &&
		(old == nil || s.writeTimeoutSet.Load() || l.WriteTimeout != old.WriteTimeout))
	l.overflow = Overflow{
		Messages: l.QueuedMessages == 0 ||
			old != nil && old.overflow.Messages && l.QueuedMessages == old.QueuedMessages,
		Bytes: l.QueuedBytes == 0 ||
			old != nil && old.overflow.Bytes && l.QueuedBytes == old.QueuedBytes,
	}
	sizeIsChosen := l.MaximumPacketSize != 0
	l.SetDefaults()
	if !sizeIsChosen {
		l.MaximumPacketSize = min(l.MaximumPacketSize, memory.LargestMessage(s.cfg.Memory.Limit()))
	}
	logLimit := s.fitIntoLog(&l, sizeIsChosen)
	s.cfg.Capabilities.limit(&l)
	active := s.activate(l)
	active.logLimit = logLimit
	s.active.Store(active)
}

// ReplaceTotal replaces the limits of all sessions together.
func (s *Set) ReplaceTotal(l Total) {
	s.cfg.Accounts.Set(l.Quotas())
	s.limitsQueued.Store(l.QueuedBytes > 0)
	s.limitsRetained.Store(l.RetainedMessages > 0 || l.RetainedBytes > 0)
}

// LimitsQueuedBytes reports whether all queues together have a limit.
func (s *Set) LimitsQueuedBytes() bool { return s.limitsQueued.Load() }

// HasOwnWriteTimeout reports whether the application has set Limits.WriteTimeout. A Keep Alive
// extends only the default.
func (s *Set) HasOwnWriteTimeout() bool { return s.writeTimeoutSet.Load() }

// Refused counts the refusals by the name of their limit.
func (s *Set) Refused() map[string]uint64 {
	m := map[string]uint64{
		"memory": s.cfg.Counters.NoMemory.Load(), "topic": s.cfg.Counters.TooLong.Load(),
		"user_properties": s.cfg.Counters.TooManyProperties.Load(),
	}
	for k := range Resource(Resources) {
		m[k.String()] = s.cfg.Accounts.Whole.Refused(k)
	}
	return m
}
