package monitor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
)

const (
	// nearEnd is the part of a limit from which on the status warns.
	nearEnd = 0.8
	// maxNamed limits the tenants, the protected clients and the silent members in the status.
	maxNamed = 10
)

// StatusOf tells an operator about the limits of a node, from Facts. It changes nothing.
//
// The status warns for as long as a limit that many share is nearly reached. It has a problem while
// acknowledged messages are dropped there. The limits of one client's queue concern only that
// client, and give neither.
func StatusOf(f *Facts) metrics.LimitStatus {
	st := status{Facts: f, LimitStatus: metrics.LimitStatus{
		Used: map[string]float64{
			limits.CauseTotal: 0, limits.CauseTenant: 0,
			limits.CauseSystemQueue: 0, limits.CauseDeadLetters: 0,
		},
		Lost: make(map[string]uint64),
	}}
	if f.Node != "" {
		st.where = " on node " + f.Node
	}
	st.addTotals()
	st.addTenants()
	st.addOwnQueues()
	st.addProtected()
	st.addUnusedNames()
	for _, q := range f.Long {
		st.warn("the queue of the client %q%s has %d messages with %d bytes, and is full at "+
			"about %d bytes: let the client fetch them, or delete its session", q.ClientID,
			st.where, q.Size.Len, q.Size.Bytes, q.FullAt.Bytes)
	}
	if ids := f.StillEnding; len(ids) > 0 {
		st.warn("the session of %q has ended%s, and its client cannot connect until other members "+
			"of its shared groups have taken its messages: let a member empty its queue, or "+
			"connect a new one (%d such sessions)", slices.Min(ids), st.where, len(ids))
	}
	if f.RefusesQoS2 {
		st.warn("a single broker on a store with shards, such as a Redis Cluster, refuses QoS 2 "+
			"messages from persistent sessions: %s; if no client needs QoS 2, set "+
			"Capabilities.MaximumQoS (mqtt.options.capabilities.maximum-qos) to 1", shardsRemedy)
	}
	if f.WaitingForMemory > 0 {
		st.problem("%d publishers%s wait for free memory: remove retained messages or forgotten "+
			"sessions, or raise %s", f.WaitingForMemory, st.where, metrics.MemorySetting)
	}
	st.addSilentMembers()
	st.addLosses()
	if f.StoreFailure != "" {
		st.problem("the last write to the store%s has failed: %s", st.where, f.StoreFailure)
	}
	if f.AuthFailure != "" {
		st.problem("clients cannot log in%s, because the Authenticator fails: %s", st.where,
			f.AuthFailure)
	}
	if f.CheckFailure != "" {
		st.problem("permissions cannot be checked%s, because the Authenticator fails; connected "+
			"clients keep theirs, and messages without an earlier decision wait: %s", st.where,
			f.CheckFailure)
	}
	return st.LimitStatus
}

// status builds the result of StatusOf.
type status struct {
	metrics.LimitStatus
	*Facts
	where string // names this node
}

func (st *status) setting(why limits.Cause) string { return settingOf(why, st.Drops.given) }

func (st *status) problem(format string, args ...any) {
	st.Problems = append(st.Problems, fmt.Sprintf(format, args...))
}

// isNearEnd records how much of a limit is in use, and reports whether that needs a warning.
func (st *status) isNearEnd(label string, used, limit int64) bool {
	if limit <= 0 {
		return false
	}
	ratio := float64(used) / float64(limit)
	st.Used[label] = max(st.Used[label], ratio)
	return ratio >= nearEnd
}

func (st *status) warn(format string, args ...any) {
	st.Warnings = append(st.Warnings, fmt.Sprintf(format, args...))
}

func (st *status) addTotals() {
	whole := &st.Accounts.Whole
	for k := range limits.Resource(limits.Resources) {
		used, limit := whole.Used(k), whole.Limit(k)
		switch {
		case !st.isNearEnd(limits.CauseTotal, used, limit):
		case k == limits.QueuedBytes:
			st.warn("the queues of the clients%s have %d of %d bytes, and at that limit the "+
				"longest lose messages: delete forgotten sessions, or raise %s", st.where, used,
				limit, causeSettings[limits.CauseTotal])
		default:
			st.warn("the clients%s have %d of %d %s, and more are refused: remove some, or raise "+
				"WithTotalLimits (limits.total.%s)", st.where, used, limit,
				strings.ReplaceAll(k.String(), "_", " "), strings.ReplaceAll(k.String(), "_", "-"))
		}
	}
	if st.HoldsBackLarge {
		st.warn("unacknowledged messages of persistent sessions take much of the memory%s, so "+
			"large messages are refused or stay on the disk: delete the sessions that do not "+
			"acknowledge, or raise %s", st.where, metrics.MemorySetting)
	}
	// At the limit, package inspect reports a problem.
	used, limit := st.BacklogBytes, st.BacklogLimit
	if used < limit && float64(used) >= nearEnd*float64(limit) {
		st.warn("the backlog%s has %d of %d bytes, and at that limit messages are refused: delete "+
			"forgotten sessions; see %s", st.where, used, limit,
			metrics.Drops[metrics.DropBacklogFull].Setting)
	}
}

func (st *status) addTenants() {
	names := st.Accounts.Names()
	slices.Sort(names)
	before := len(st.Warnings)
	for _, name := range names {
		a := st.Accounts.Find(name)
		if a == nil {
			continue
		}
		// All nodes know these counts. The texts have none, so that the status shows each once.
		used, limit := a.SharedUse()
		near := st.isNearEnd(limits.CauseTenant, used, limit)
		switch {
		case a.RefusesPublishers() && near:
			st.warn("the publishers of the tenant %q are refused, because its messages wait for a "+
				"bridge or a subscription, or are dead letters: get these delivered, or raise %s",
				name, causeSettings[limits.CauseTenant])
		case near:
			st.warn("the tenant %q is near or at its limit of %d queued bytes, at which its "+
				"longest queues lose messages or its publishers must wait: empty its queues, or "+
				"raise %s", name, limit, causeSettings[limits.CauseTenant])
		}
	}
	st.Warnings = st.Warnings[:min(len(st.Warnings), before+maxNamed)]
}

func (st *status) addLosses() {
	for limit := range causeSettings {
		st.Lost[limit] = st.Drops.losses.Total(limit)
	}
	for _, why := range st.Drops.losses.Recent(time.Now()) {
		text := fmt.Sprintf("at the limit for %s: free some capacity, or raise %s", describeCause(why),
			st.setting(why))
		if why.Limit == limits.CauseAccessRules {
			text = "from the queues of clients that may no longer read them: check the last " +
				"change of the access rules; the log names the clients"
		}
		st.problem("acknowledged messages were dropped%s in the "+
			"last minute, %s", st.where, text)
	}
}

// addSilentMembers warns of members that have been silent for half of their timeout. After the
// whole of it, they are a problem.
func (st *status) addSilentMembers() {
	members := slices.SortedFunc(slices.Values(st.Silent), func(x, y SilentMember) int {
		return cmp.Or(cmp.Compare(y.Length, x.Length), cmp.Compare(x.Group, y.Group))
	})
	for _, m := range members[:min(len(members), maxNamed)] {
		text := fmt.Sprintf("the member %.200q%s of the sticky group %.200q has acknowledged "+
			"nothing for %v", m.ClientID, st.where, m.Group, m.Length.Truncate(time.Second))
		switch {
		case m.Length < m.Timeout/2:
		case st.HasStandby(m.Group):
			st.warn("%s, and a standby replaces it after %v: check the client, or raise %s", text,
				m.Timeout, StickySetting)
		case m.Length < m.Timeout:
			st.warn("%s, and has no standby: check the client, or connect another member", text)
		default:
			st.problem("%s, and has no standby, so the group's messages wait: restart the client, "+
				"or connect another member", text)
		}
	}
}
