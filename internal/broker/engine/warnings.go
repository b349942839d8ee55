package engine

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/admission"
	"github.com/shoalmq/shoal/internal/broker/warnings"
	"github.com/shoalmq/shoal/packets"
)

// dropCauses says, for an operator, what decides about each kind of drop. The reasons that are
// missing get no warning: a client or the program has asked for those drops.
var dropCauses = map[metrics.DropReason]string{
	metrics.DropQueueFull:     "Limits.QueuedMessages and QueuedBytes (limits.queued-messages and queued-bytes), or the limits of its user",
	metrics.DropSlowConsumer:  "Limits.QoS0Bytes and QoS0Wait (limits.qos0-wait); the client reads too slowly",
	metrics.DropTooLarge:      "the Maximum Packet Size in the client's CONNECT",
	metrics.DropRefused:       "the reason code in the client's acknowledgement; a bridge keeps a dead letter",
	metrics.DropPeerQueueFull: "the speed of the link to another node",
	metrics.DropNotServing:    "the lease of this node",
	metrics.DropStoreAway:     "the Storage, which fails",
	metrics.DropNotAuthorized: "the access rules",
	metrics.DropRateLimited:   "WithRateLimits (limits.publishes-per-client)",
	metrics.DropBrokerFull:    "WithTotalLimits (limits.total), or the limits of a tenant",
	metrics.DropBacklogFull:   "WithBacklogLimit (limits.backlog-bytes), or a disk that is nearly full",
	metrics.DropMemory:        "WithMemoryLimit (limits.memory)",
	metrics.DropOverLimit: "Limits.TopicLevels, TopicLength and UserProperties (limits.topic-levels, …)" +
		", or the size that a cluster stores (maximum-packet-size)",

	metrics.DropDeadLettersFull: "WithDeadLetterLimits (limits.dead-letter-bytes)",
}

// warnDropped counts a drop for the log. The caller may hold any lock.
func (b *Broker) warnDropped(e *metrics.DroppedEvent, why cause) {
	if _, warns := dropCauses[e.Reason]; !warns {
		return
	}
	key := string(e.Reason)
	if why.limit != "" {
		key += " " + why.limit
	}
	if why.limit == causeOwnQueue {
		key += " " + why.whose
	}
	b.dropWarnings.Add(key, e.ClientID, e.TopicName)
}

func (b *Broker) logDrops(w warnings.Warning) {
	var why cause
	w.Reason, why.limit, _ = strings.Cut(w.Reason, " ")
	why.limit, why.whose, _ = strings.Cut(why.limit, " ")
	attrs := []any{"client_id", warnedClient(w), "reason", w.Reason}
	reason := metrics.DropReason(w.Reason)
	isRefusal := reason == metrics.DropBacklogFull && why.limit != ""
	if w.Repeats > 0 && isRefusal {
		b.log.Warn("more messages were refused", append(attrs, "count", w.Repeats)...)
		return
	}
	if w.Repeats > 0 {
		b.log.Warn("more messages were dropped", append(attrs, "count", w.Repeats)...)
		return
	}
	attrs = append(attrs, "topic", w.Detail)
	setting := cmp.Or(b.settingOf(why), dropCauses[reason])
	if isRefusal {
		if why.whose != "" {
			attrs = append(attrs, "queue", why.whose)
		}
		b.log.Warn("a message was refused", append(attrs, "setting", setting)...)
		return
	}
	if limit := b.limitFor(reason, w.ClientID); limit != "" {
		attrs = append(attrs, "limit", limit)
	}
	b.log.Warn("a message was dropped", append(attrs, "setting", setting)...)
}

// limitFor returns the value of the limit that has caused a drop, or "" if there is no single one.
func (b *Broker) limitFor(reason metrics.DropReason, clientID string) string {
	l := b.limits.Load()
	if s := b.sessions.Peek(clientID); s != nil {
		s.mu.Lock()
		l = s.limits
		s.mu.Unlock()
	}
	switch reason {
	case metrics.DropQueueFull:
		most := l.core.Most()
		if most.Len == math.MaxInt32 {
			return fmt.Sprintf("%d bytes", most.Bytes)
		}
		return fmt.Sprintf("%d messages, %d bytes", most.Len, most.Bytes)
	case metrics.DropSlowConsumer:
		return fmt.Sprintf("%d bytes", l.QoS0Bytes)
	case metrics.DropBacklogFull:
		if _, limit := b.BacklogBytes(); limit > 0 {
			return fmt.Sprintf("%d bytes", limit)
		}
		return "the room of the store"
	case metrics.DropOverLimit:
		return fmt.Sprintf("%d levels, %d bytes, %d user properties", l.TopicLevels, l.TopicLength,
			l.UserProperties)
	default:
		return ""
	}
}

// warnRefused counts a refused CONNECT for the log, unless it is malformed or the client is only
// sent to another node. Of the error it logs the Reason String, which is meant for the client and
// so has no secret.
func (c *Conn) warnRefused(code packets.ReasonCode, err error) {
	if _, malformed := errors.AsType[*packets.Error](err); malformed ||
		code == packets.UseAnotherServer || code == packets.ServerMoved ||
		code == packets.ServerShuttingDown {
		return
	}
	if c.local != nil && errors.Is(err, ErrSuperseded) {
		return // the nodes compete for the session of a bridge, and those that lose stand by
	}
	c.b.refusalWarnings.Add(code.String(), c.clientID, c.refusalDetail(err))
}

// refusalDetail returns the client's address, why it was refused, and the remedy if there is one.
func (c *Conn) refusalDetail(err error) string {
	detail := fmt.Sprint(c.remote)
	if reason := errs.ReasonStringOf(err); reason != "" {
		detail += ": " + reason
	}
	if failure, ok := errors.AsType[*authFailure](err); ok {
		detail += "; the Authenticator fails: " + failure.text
	}
	if outside, ok := errors.AsType[*ipnet.OutsideError](err); ok {
		detail += "; in fact, " + outside.Error()
	}
	switch remains, ok := errors.AsType[*creatorRemains](err); {
	case ok:
		detail += "; " + remains.remedy
	case errors.Is(err, ErrOtherPrincipal):
		detail += "; use another ClientID, or delete the session"
	case errors.Is(err, errNoMemory):
		detail += "; see " + dropCauses[metrics.DropMemory]
	case errors.Is(err, admission.ErrNoFiles):
		detail += "; " + admission.FileLimitRemedy()
	}
	return detail
}

func (b *Broker) logRefusals(w warnings.Warning) {
	attrs := []any{"client_id", warnedClient(w), "reason", w.Reason}
	if w.Repeats > 0 {
		b.log.Warn("more connections were refused", append(attrs, "count", w.Repeats)...)
		return
	}
	b.log.Warn("a client was refused", append(attrs, "detail", w.Detail)...)
}

func warnedClient(w warnings.Warning) string {
	if w.Others {
		return "(other clients)"
	}
	return w.ClientID
}
