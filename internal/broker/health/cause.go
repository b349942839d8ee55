// Package health tells an operator about the limits of a node: in the status, which Of makes from
// Facts, and in the log, which Drops writes. It has all these texts, and changes nothing.
//
// The status warns for as long as a limit that many share is nearly reached. It has a problem while
// acknowledged messages are dropped there. The limits of one client's queue concern only that
// client, and give neither.
//
// A new reason to drop needs a line in dropSettings to be logged. If it is a limit that many share,
// it also needs a Cause.
package health

import (
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/ownqueue"
	"github.com/shoalmq/shoal/internal/broker/quota"
)

// The limits that many share, and the access rules. These are the values of a metric's label.
const (
	Total       = "total"
	Tenant      = "tenant"
	OwnQueue    = "bridge_or_subscription"
	DeadLetters = "dead_letters"
	Retained    = "retained"
	Memory      = "memory"
	AccessRules = "access_rules"
)

// Shards is why a single broker refuses QoS 2 on a store with shards. It has no metric.
const Shards = "shards"

// Store is why publishers wait while the store fails or the backlog is at its limit. It has no
// metric.
const Store = "store"

// Authorizer is why publishers wait while their permissions cannot be checked. It has no metric.
const Authorizer = "authorizer"

// The settings that other packages name too.
const (
	MemorySetting = "WithMemoryLimit (limits.memory)"
	StickySetting = "Limits.StickyTimeout (limits.sticky-timeout)"
)

const shardsRemedy = "take a backup, and restore it into a store without shards, or into a " +
	"cluster of one node with another redis.prefix"

// causeSettings has the setting that applies to each limit; see also Cause.setting.
var causeSettings = map[string]string{
	Total: "TotalLimits.QueuedBytes (limits.total.queued-bytes)",
	Tenant: "tenants.Limits.QueuedBytes (shoalctl tenants set --queued-bytes, " +
		"tenants.defaults.queued-bytes)",
	OwnQueue:    dropSettings[metrics.DropQueueFull],
	DeadLetters: dropSettings[metrics.DropDeadLettersFull],
	Retained: "RetainedMessages and RetainedBytes (retained-messages and retained-bytes) of the " +
		"tenant, or of limits.total",
	Memory:      MemorySetting,
	AccessRules: dropSettings[metrics.DropNotAuthorized],
}

// Cause says which limit has dropped or refused a message. The zero value is none that many share.
type Cause struct {
	Limit string
	Whose string // the tenant, or the ClientID of a queue that may refuse, or ""
}

// OfAccount returns the cause for the limit of an account.
func OfAccount(a *quota.Account) Cause {
	if a.Tenant() == "" {
		return Cause{Limit: Total}
	}
	return Cause{Tenant, a.Tenant()}
}

// OfQueue returns the cause for a full queue that may refuse.
func OfQueue(clientID string) Cause { return Cause{OwnQueue, clientID} }

// OfDrop returns the cause of a drop from one of the broker's own queues, if e is one. What a
// removed bridge has left is like the session of a forgotten device.
func OfDrop(e *metrics.DroppedEvent, own *ownqueue.Settings) Cause {
	switch {
	case e.Reason == metrics.DropDeadLettersFull:
		return Cause{DeadLetters, e.ClientID}
	case e.Reason == metrics.DropQueueFull && ownqueue.IsReserved(e.ClientID) &&
		!own.IsRemoved(e.ClientID):
		return OfQueue(e.ClientID)
	}
	return Cause{}
}

// GivenFunc reports which limits a live session has got in place of those of the broker.
type GivenFunc func(clientID string) (messages, bytes bool)

// setting returns the setting that applies.
func (why Cause) setting(given GivenFunc) string {
	switch why.Limit {
	case Shards:
		return "the Storage, whose shards cannot take QoS 2 from a single broker: " + shardsRemedy
	case OwnQueue:
		kind, _ := ownqueue.Split(why.Whose)
		switch messages, bytes := given(why.Whose); {
		case !messages && !bytes:
		case !ownqueue.IsReserved(why.Whose):
			return "the client's own limits (Principal.Limits), which apply when it connects"
		case kind == ownqueue.Subscription:
			return "MaxQueued of the subscription"
		case bytes:
			return "QueuedBytes of the bridge (its key queued-bytes, or rule-engine.queued-bytes)"
		}
	}
	return causeSettings[why.Limit]
}

// describe says in plain English what is at a limit.
func (why Cause) describe() string {
	kind, name := ownqueue.Split(why.Whose)
	switch why.Limit {
	case Tenant:
		return fmt.Sprintf("the queues of the tenant %q", why.Whose)
	case OwnQueue:
		if !ownqueue.IsReserved(why.Whose) {
			return fmt.Sprintf("the queue of the client %q", why.Whose)
		}
		return fmt.Sprintf("the queue of the %s %s", kind, name)
	case DeadLetters:
		if subscription, ok := strings.CutPrefix(name, ownqueue.SubscriptionLetters); ok {
			return "the dead letters of the subscription " + subscription
		}
		return "the dead letters of the bridge " + name
	case Memory:
		return "the queues in memory"
	case Retained:
		return "the retained messages"
	}
	return "the queues of the clients"
}
