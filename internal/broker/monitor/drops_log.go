package monitor

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
)

// DropLimits are the values that apply to a client.
type DropLimits struct {
	Queue                                    limits.Size
	QoS0Bytes                                int
	BacklogBytes                             int64
	TopicLevels, TopicLength, UserProperties int
}

// valueFor returns the value of the limit that has caused a drop, or "" if there is no single one.
func (l DropLimits) valueFor(reason metrics.DropReason) string {
	switch reason {
	case metrics.DropQueueFull:
		switch l.Queue.Len {
		case 0: // unknown
			return ""
		case math.MaxInt32:
			return fmt.Sprintf("%d bytes", l.Queue.Bytes)
		default:
			return fmt.Sprintf("%d messages, %d bytes", l.Queue.Len, l.Queue.Bytes)
		}
	case metrics.DropSlowConsumer:
		return fmt.Sprintf("%d bytes", l.QoS0Bytes)
	case metrics.DropBacklogFull:
		if l.BacklogBytes > 0 {
			return fmt.Sprintf("%d bytes", l.BacklogBytes)
		}
		return "the capacity of the store"
	case metrics.DropOverLimit:
		return fmt.Sprintf("%d levels, %d bytes, %d user properties", l.TopicLevels, l.TopicLength,
			l.UserProperties)
	default:
		return ""
	}
}

// DropLog logs dropped messages, and remembers the acknowledged ones for the status. Its methods
// may be called concurrently.
type DropLog struct {
	log      *slog.Logger
	given    GivenFunc
	limitsOf func(clientID string) DropLimits
	lines    *Warnings
	losses   Losses
}

// NewDropLog returns a DropLog that logs nothing until Run is called. The functions are called only
// by Run and StatusOf.
func NewDropLog(log *slog.Logger, given GivenFunc,
	limitsOf func(clientID string) DropLimits,
) *DropLog {
	return &DropLog{log: log, given: given, limitsOf: limitsOf, lines: NewWarnings()}
}

// Add counts a drop, whose cause may be zero. acknowledged says that the publisher takes the
// message for delivered. The caller may hold any lock.
func (d *DropLog) Add(e *metrics.DroppedEvent, why limits.Cause, acknowledged bool) {
	if acknowledged && why.Limit != "" {
		d.addLoss(why)
	}
	if metrics.Drops[e.Reason].Setting == "" {
		return
	}
	if why.Limit != limits.CauseSystemQueue {
		why.Whose = "" // there may be any number of tenants
	}
	d.lines.add(WarningKey{Reason: string(e.Reason), Cause: why, ClientID: e.ClientID}, e.TopicName)
}

// addLoss tells only the status that an acknowledged message was dropped.
func (d *DropLog) addLoss(why limits.Cause) {
	d.losses.Add(why, time.Now())
}

// Run writes the log until ctx ends.
func (d *DropLog) Run(ctx context.Context) { d.lines.Run(ctx, d.write) }

func (d *DropLog) write(w Warning) {
	why := w.Cause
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
	setting := cmp.Or(settingOf(why, d.given), metrics.Drops[reason].Setting)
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
