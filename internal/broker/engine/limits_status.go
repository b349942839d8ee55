package engine

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/ownqueue"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/warnings"
)

// The status warns for as long as a limit that many share is nearly reached. It has a problem while
// acknowledged messages are dropped there. The limits of one client's queue concern only that
// client, and give neither.

// The limits that many share, and the access rules. These are the values of a metric's label.
const (
	causeTotal       = "total"
	causeTenant      = "tenant"
	causeOwnQueue    = "bridge_or_subscription"
	causeDeadLetters = "dead_letters"
	causeRetained    = "retained"
	causeMemory      = "memory"
	causeAccessRules = "access_rules"
)

// causeSettings has the setting that applies to each cause; see also Broker.settingOf.
var causeSettings = map[string]string{
	causeTotal:       "TotalLimits.QueuedBytes (limits.total.queued-bytes)",
	causeTenant:      "tenants.Limits.QueuedBytes (shoalctl tenants set --queued-bytes, tenants.defaults.queued-bytes)",
	causeOwnQueue:    dropCauses[metrics.DropQueueFull],
	causeDeadLetters: dropCauses[metrics.DropDeadLettersFull],
	causeRetained:    "RetainedMessages and RetainedBytes (retained-messages and retained-bytes) of the tenant, or of limits.total",
	causeMemory:      dropCauses[metrics.DropMemory],
	causeAccessRules: dropCauses[metrics.DropNotAuthorized],
}

// cause says which limit has dropped or refused a message. The zero value is none that many share.
type cause struct {
	limit string
	whose string // the tenant, or the ClientID of a queue that may refuse, or ""
}

// causeOf returns the cause for the limit of an account.
func causeOf(a *quota.Account) cause {
	if a.Tenant() == "" {
		return cause{limit: causeTotal}
	}
	return cause{causeTenant, a.Tenant()}
}

// ownCauseOf returns the cause of a drop from one of the broker's own queues, if e is one. What a
// removed bridge has left is like the session of a forgotten device.
func (b *Broker) ownCauseOf(e *metrics.DroppedEvent) cause {
	switch {
	case e.Reason == metrics.DropDeadLettersFull:
		return cause{causeDeadLetters, e.ClientID}
	case e.Reason == metrics.DropQueueFull && isReserved(e.ClientID) &&
		!b.own.IsRemoved(e.ClientID):
		return cause{causeOwnQueue, e.ClientID}
	}
	return cause{}
}

// settingOf returns the setting that applies. The caller holds no lock.
func (b *Broker) settingOf(why cause) string {
	if why.limit == causeShards {
		return "the Storage, whose shards cannot take QoS 2 from a single broker: " + shardsRemedy
	}
	if s := b.sessions.liveSession(why.whose); why.limit == causeOwnQueue && s != nil {
		kind, _ := ownqueue.Split(why.whose)
		switch own := s.createdBy().Queue; {
		case s.own != nil && kind == ownqueue.Subscription && own.Bytes+own.Messages > 0:
			return "MaxQueued of the subscription"
		case s.own != nil && own.Bytes > 0:
			return "QueuedBytes of the bridge (its key queued-bytes, or rule-engine.queued-bytes)"
		case s.own == nil && own.Bytes+own.Messages > 0:
			return "the client's own limits (Principal.Limits), which apply when it connects"
		}
	}
	return causeSettings[why.limit]
}

// describe says in plain English what is at a limit.
func (why cause) describe() string {
	kind, name := ownqueue.Split(why.whose)
	switch why.limit {
	case causeTenant:
		return fmt.Sprintf("the queues of the tenant %q", why.whose)
	case causeOwnQueue:
		if !isReserved(why.whose) {
			return fmt.Sprintf("the queue of the client %q", why.whose)
		}
		return fmt.Sprintf("the queue of the %s %s", kind, name)
	case causeDeadLetters:
		if subscription, ok := strings.CutPrefix(name, ownqueue.SubscriptionLetters); ok {
			return "the dead letters of the subscription " + subscription
		}
		return "the dead letters of the bridge " + name
	case causeMemory:
		return "the queues in memory"
	case causeRetained:
		return "the retained messages"
	}
	return "the queues of the clients"
}

const (
	// nearEnd is the part of a limit from which on the status warns.
	nearEnd = 0.8
	// maxTenantWarnings limits the tenants that the status names.
	maxTenantWarnings = 10
)

// LimitStatus describes the limits that many share, as this node sees them.
func (b *Broker) LimitStatus() metrics.LimitStatus {
	st := limitStatus{b: b, LimitStatus: metrics.LimitStatus{
		Used: map[string]float64{
			causeTotal: 0, causeTenant: 0, causeOwnQueue: 0, causeDeadLetters: 0,
		},
		Lost: make(map[string]uint64),
	}}
	st.fullGroups = make(map[string]bool)
	if node := b.NodeName(); node != "" {
		st.where = " on node " + node
	}
	st.addTotals()
	st.addTenants()
	st.addOwnQueues()
	st.addProtected()
	st.addLongQueues()
	st.addStillEnding()
	st.addShards()
	st.addSilentMembers()
	st.addLosses()
	st.addAuthFailure()
	return st.LimitStatus
}

// limitStatus builds the result of LimitStatus.
type limitStatus struct {
	metrics.LimitStatus
	b     *Broker
	where string // names this node
	// fullGroups has the groups that holdsUp has looked at, and whether they refuse.
	fullGroups map[string]bool
}

// isNearEnd records how much of a limit is in use, and reports whether that needs a warning.
func (st *limitStatus) isNearEnd(label string, used, limit int64) bool {
	if limit <= 0 {
		return false
	}
	ratio := float64(used) / float64(limit)
	st.Used[label] = max(st.Used[label], ratio)
	return ratio >= nearEnd
}

func (st *limitStatus) warn(format string, args ...any) {
	st.Warnings = append(st.Warnings, fmt.Sprintf(format, args...))
}

func (st *limitStatus) addTotals() {
	whole := &st.b.totals.Whole
	for k := range quota.Kind(quota.Kinds) {
		used, limit := whole.Used(k), whole.Limit(k)
		switch {
		case !st.isNearEnd(causeTotal, used, limit):
		case k == quota.QueuedBytes:
			st.warn("the queues of the clients%s have %d of %d bytes, and at that limit the longest "+
				"lose messages: delete forgotten sessions, or raise %s", st.where, used, limit,
				causeSettings[causeTotal])
		default:
			st.warn("the clients%s have %d of %d %s, and more are refused: remove some, or raise "+
				"WithTotalLimits (limits.total.%s)", st.where, used, limit,
				strings.ReplaceAll(k.String(), "_", " "), strings.ReplaceAll(k.String(), "_", "-"))
		}
	}
	if st.b.holdsBackLarge.Load() {
		st.warn("unacknowledged messages of persistent sessions take much of the memory%s, so large "+
			"messages are refused or stay on the disk: delete the sessions that do not acknowledge, or "+
			"raise %s", st.where, causeSettings[causeMemory])
	}
	// At the limit, package inspect reports a problem.
	if used, limit := st.b.BacklogBytes(); used < limit && float64(used) >= nearEnd*float64(limit) {
		st.warn("the backlog%s has %d of %d bytes, and at that limit messages are refused: delete "+
			"forgotten sessions; see %s", st.where, used, limit, dropCauses[metrics.DropBacklogFull])
	}
}

func (st *limitStatus) addTenants() {
	names := st.b.totals.Names()
	slices.Sort(names)
	before := len(st.Warnings)
	for _, name := range names {
		a := st.b.totals.Find(name)
		if a == nil {
			continue
		}
		// All nodes know these counts. The texts have none, so that the status shows each once.
		used, limit := a.SharedUse()
		near := st.isNearEnd(causeTenant, used, limit)
		switch {
		case a.RefusesPublishers() && near:
			st.warn("the publishers of the tenant %q are refused, because its messages wait for a "+
				"bridge or a subscription, or are dead letters: get these delivered, or raise %s",
				name, causeSettings[causeTenant])
		case near:
			st.warn("the tenant %q is near or at its limit of %d queued bytes, at which its longest "+
				"queues lose messages or its publishers are refused: empty its queues, or raise %s",
				name, limit, causeSettings[causeTenant])
		}
	}
	st.Warnings = st.Warnings[:min(len(st.Warnings), before+maxTenantWarnings)]
}

func (st *limitStatus) addOwnQueues() {
	list := st.b.own.all()
	slices.SortFunc(list, func(x, y *Session) int {
		return strings.Compare(x.clientID, y.clientID)
	})
	removedStreams := make(map[string]int)
	defer st.warnOfStreams(removedStreams)
	for _, s := range list {
		all, groups := st.holdsUp(s)
		full := all || len(groups) > 0
		s.mu.Lock()
		size, room := s.queueSize(), s.own.FullAt(s.fill())
		tenant, part, most := s.own.LargestTenant()
		refuses := s.own.Refuses()
		s.mu.Unlock()
		kind, name := ownqueue.Split(s.clientID)
		why := cause{causeOwnQueue, s.clientID}
		switch {
		case kind == ownqueue.Stream && st.b.own.IsRemoved(s.clientID):
			removedStreams[name] += size.Bytes
			continue
		case kind == ownqueue.Stream:
			if full {
				st.Problems = append(st.Problems, fmt.Sprintf("the stream %s%s cannot remove its oldest "+
					"messages as fast as new ones come, so its publishers are refused", name, st.where))
			}
			continue
		case st.b.own.IsRemoved(s.clientID):
			if kind == ownqueue.Bridge && size.Len > 0 {
				st.warn("the removed bridge %s%s has %d messages: add it again, or delete them with "+
					"shoalctl consumers delete %[1]s (in Go, Broker.DeleteConsumer)", name, st.where, size.Len)
			}
			continue
		case kind == ownqueue.DeadLetters:
			why.limit = causeDeadLetters
			limit := st.b.cfg.DeadLetterBytes
			if st.isNearEnd(why.limit, int64(size.Bytes), limit) {
				st.warn("%s have %d of %d bytes, and at that limit the oldest are dropped: send them "+
					"again, discard them, or raise %s", why.describe(), size.Bytes, limit,
					st.b.settingOf(why))
			}
			continue
		}
		near := st.isQueueNearEnd(size, room)
		switch {
		case full:
			st.Problems = append(st.Problems, fmt.Sprintf("%s%s is full, so its publishers are "+
				"refused: get its messages delivered, or raise %s", why.describe(), st.where,
				st.b.settingOf(why)))
		case near:
			effect := "acknowledged messages are dropped"
			if refuses {
				effect = "publishers are refused"
			}
			st.warn("%s%s has %d messages with %d bytes, and at its limit %s: get them delivered, or "+
				"raise %s", why.describe(), st.where, size.Len, size.Bytes, effect, st.b.settingOf(why))
		}
		if st.isQueueNearEnd(part, most) {
			st.warn("the tenant %q has %d messages with %d bytes in %s%s, and at the limit of that "+
				"queue its publishers are refused: get them delivered, or raise %s", tenant, part.Len,
				part.Bytes, why.describe(), st.where, st.b.settingOf(why))
		}
	}
}

func (st *limitStatus) isQueueNearEnd(size, room quota.Size) bool {
	byLen := st.isNearEnd(causeOwnQueue, int64(size.Len), int64(room.Len))
	byBytes := st.isNearEnd(causeOwnQueue, int64(size.Bytes), int64(room.Bytes))
	return byLen || byBytes
}

// addStillEnding names one of the sessions that keep their clients out.
func (st *limitStatus) addStillEnding() {
	var ids []string
	for key := range st.b.stillEnding.Range {
		if s, ok := key.(*Session); ok {
			ids = append(ids, s.clientID)
		}
	}
	if len(ids) > 0 {
		st.warn("the session of %q has ended%s, and its client cannot connect until other members of "+
			"its shared groups have taken its messages: let a member empty its queue, or connect a "+
			"new one (%d such sessions)", slices.Min(ids), st.where, len(ids))
	}
}

func (st *limitStatus) addLosses() {
	for limit := range causeSettings {
		st.Lost[limit] = st.b.losses.Total(limit)
	}
	for _, loss := range st.b.losses.Recent(time.Now()) {
		why := cause{loss.Cause, loss.Whose}
		text := fmt.Sprintf("at the limit for %s: make room, or raise %s", why.describe(),
			st.b.settingOf(why))
		if why.limit == causeAccessRules {
			text = "from the queues of clients that may no longer read them: check the last change " +
				"of the access rules; the log names the clients"
		}
		st.Problems = append(st.Problems, fmt.Sprintf("acknowledged messages were dropped%s in the "+
			"last minute, %s", st.where, text))
	}
}

// noteLoss records that an acknowledged message was dropped. The caller may hold any lock.
func (b *Broker) noteLoss(why cause) {
	b.losses.Add(warnings.Loss{Cause: why.limit, Whose: why.whose}, time.Now())
}

// warnOfStreams names the streams that were removed from the settings. bytes has their sizes.
func (st *limitStatus) warnOfStreams(bytes map[string]int) {
	for _, name := range slices.Sorted(maps.Keys(bytes)) {
		st.warn("the stream %s is not in the settings%s, but has %d bytes, and collects messages "+
			"until it is full: add it again, or delete it with shoalctl streams delete %[1]s (in Go, "+
			"streams.Delete)", name, st.where, bytes[name])
	}
}
