package health

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/warnings"
)

// dropSettings says what decides about each kind of drop. The reasons that are missing get no
// warning: a client or the program has asked for those drops.
var dropSettings = map[metrics.DropReason]string{
	metrics.DropQueueFull: "Limits.QueuedMessages and QueuedBytes (limits.queued-messages and " +
		"queued-bytes), or the limits of its user",
	metrics.DropSlowConsumer: "Limits.QoS0Bytes and QoS0Wait (limits.qos0-wait); the client " +
		"reads too slowly",
	metrics.DropTooLarge: "the Maximum Packet Size in the client's CONNECT",
	metrics.DropRefused: "the reason code in the client's acknowledgement; a bridge keeps a dead " +
		"letter",
	metrics.DropPeerQueueFull: "the speed of the link to another node",
	metrics.DropNotServing:    "the lease of this node",
	metrics.DropStoreAway:     "the Storage, which fails",
	metrics.DropNotAuthorized: "the access rules",
	metrics.DropRateLimited:   "WithRateLimits (limits.publishes-per-client)",
	metrics.DropBrokerFull:    "WithTotalLimits (limits.total), or the limits of a tenant",
	metrics.DropBacklogFull: "WithBacklogLimit (limits.backlog-bytes), or a disk that is nearly " +
		"full",
	metrics.DropMemory: MemorySetting,
	metrics.DropOverLimit: "Limits.TopicLevels, TopicLength and UserProperties " +
		"(limits.topic-levels, …), or the size that a cluster stores (maximum-packet-size)",
	metrics.DropDeadLettersFull: "WithDeadLetterLimits (limits.dead-letter-bytes)",
}

// Limits are the values that apply to a client.
type Limits struct {
	Queue                                    quota.Size
	QoS0Bytes                                int
	BacklogBytes                             int64
	TopicLevels, TopicLength, UserProperties int
}

// valueFor returns the value of the limit that has caused a drop, or "" if there is no single one.
func (l Limits) valueFor(reason metrics.DropReason) string {
	switch reason {
	case metrics.DropQueueFull:
		if l.Queue.Len == math.MaxInt32 {
			return fmt.Sprintf("%d bytes", l.Queue.Bytes)
		}
		return fmt.Sprintf("%d messages, %d bytes", l.Queue.Len, l.Queue.Bytes)
	case metrics.DropSlowConsumer:
		return fmt.Sprintf("%d bytes", l.QoS0Bytes)
	case metrics.DropBacklogFull:
		if l.BacklogBytes > 0 {
			return fmt.Sprintf("%d bytes", l.BacklogBytes)
		}
		return "the room of the store"
	case metrics.DropOverLimit:
		return fmt.Sprintf("%d levels, %d bytes, %d user properties", l.TopicLevels, l.TopicLength,
			l.UserProperties)
	default:
		return ""
	}
}

// Drops logs dropped messages, and remembers the acknowledged ones for the status. Its methods may
// be called concurrently.
type Drops struct {
	log      *slog.Logger
	given    GivenFunc
	limitsOf func(clientID string) Limits
	lines    *warnings.Counter
	losses   warnings.Losses
}

// NewDrops returns Drops that log nothing until Run is called. The functions are called only by Run
// and Of.
func NewDrops(log *slog.Logger, given GivenFunc, limitsOf func(clientID string) Limits) *Drops {
	return &Drops{log: log, given: given, limitsOf: limitsOf, lines: warnings.New()}
}

// Add counts a drop, whose cause may be zero. acknowledged says that the publisher takes the
// message for delivered. The caller may hold any lock.
func (d *Drops) Add(e *metrics.DroppedEvent, why Cause, acknowledged bool) {
	if acknowledged && why.Limit != "" {
		d.AddLoss(why)
	}
	if _, warns := dropSettings[e.Reason]; !warns {
		return
	}
	key := string(e.Reason)
	if why.Limit != "" {
		key += " " + why.Limit
	}
	if why.Limit == OwnQueue {
		key += " " + why.Whose
	}
	d.lines.Add(key, e.ClientID, e.TopicName)
}

// AddLoss tells only the status that an acknowledged message was dropped.
func (d *Drops) AddLoss(why Cause) {
	d.losses.Add(warnings.Loss{Cause: why.Limit, Whose: why.Whose}, time.Now())
}

// Run writes the log until ctx ends.
func (d *Drops) Run(ctx context.Context) { d.lines.Run(ctx, d.write) }

func (d *Drops) write(w warnings.Warning) {
	var why Cause
	w.Reason, why.Limit, _ = strings.Cut(w.Reason, " ")
	why.Limit, why.Whose, _ = strings.Cut(why.Limit, " ")
	attrs := []any{"client_id", w.Client(), "reason", w.Reason}
	reason := metrics.DropReason(w.Reason)
	isRefusal := reason == metrics.DropBacklogFull && why.Limit != ""
	if w.Repeats > 0 && isRefusal {
		d.log.Warn("more messages were refused", append(attrs, "count", w.Repeats)...)
		return
	}
	if w.Repeats > 0 {
		d.log.Warn("more messages were dropped", append(attrs, "count", w.Repeats)...)
		return
	}
	attrs = append(attrs, "topic", w.Detail)
	setting := cmp.Or(why.setting(d.given), dropSettings[reason])
	if isRefusal {
		if why.Whose != "" {
			attrs = append(attrs, "queue", why.Whose)
		}
		d.log.Warn("a message was refused", append(attrs, "setting", setting)...)
		return
	}
	if limit := d.limitsOf(w.ClientID).valueFor(reason); limit != "" {
		attrs = append(attrs, "limit", limit)
	}
	d.log.Warn("a message was dropped", append(attrs, "setting", setting)...)
}
