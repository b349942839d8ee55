package monitor

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
)

const refusingSetting = "WithRefuseWhenFull (limits.refuse-when-full)"

func (st *status) addOwnQueues() {
	removedStreams := make(map[string]int)
	defer st.warnOfStreams(removedStreams)
	for _, q := range st.Own {
		size, full := q.Size, q.RefusesAll || len(q.FullGroups) > 0
		kind, name := naming.SplitSystemID(q.ClientID)
		why := limits.CauseOfQueue(q.ClientID)
		switch {
		case kind == naming.KindStream && st.Settings.IsRemoved(q.ClientID):
			removedStreams[name] += size.Bytes
			continue
		case kind == naming.KindStream:
			if full {
				st.problem("the stream %s%s cannot remove its oldest messages as fast as new ones "+
					"come, so its publishers must wait", name, st.where)
			}
			continue
		case st.Settings.IsRemoved(q.ClientID):
			if kind == naming.KindBridge && size.Len > 0 {
				st.warn("the removed bridge %s%s has %d messages: add it again, or delete them "+
					"with shoalctl consumers delete %[1]s (in Go, Broker.DeleteConsumer)", name,
					st.where, size.Len)
			}
			continue
		case kind == naming.KindDeadLetters:
			why.Limit = limits.CauseDeadLetters
			limit := st.DeadLetterLimit
			if st.isNearEnd(why.Limit, int64(size.Bytes), limit) {
				st.warn("%s have %d of %d bytes, and at that limit the oldest are dropped: send "+
					"them again, discard them, or raise %s", describeCause(why), size.Bytes, limit,
					st.setting(why))
			}
			continue
		}
		near := st.isQueueNearEnd(size, q.FullAt)
		switch {
		case full:
			st.problem("%s%s is full, so its publishers must "+
				"wait: get its messages delivered, or raise %s", describeCause(why), st.where,
				st.setting(why))
		case near:
			effect := "publishers must wait"
			if q.Drops {
				effect = "acknowledged messages are dropped"
			}
			st.warn("%s%s has %d messages with %d bytes, and at its limit %s: get them delivered, "+
				"or raise %s", describeCause(why), st.where, size.Len, size.Bytes, effect,
				st.setting(why))
		}
		if st.isQueueNearEnd(q.Part, q.PartFullAt) {
			st.warn("the tenant %q has %d messages with %d bytes in %s%s, and at the limit of "+
				"that queue its publishers must wait: get them delivered, or raise %s", q.Tenant,
				q.Part.Len, q.Part.Bytes, describeCause(why), st.where, st.setting(why))
		}
	}
}

func (st *status) isQueueNearEnd(size, room limits.Size) bool {
	byLen := st.isNearEnd(limits.CauseSystemQueue, int64(size.Len), int64(room.Len))
	byBytes := st.isNearEnd(limits.CauseSystemQueue, int64(size.Bytes), int64(room.Bytes))
	return byLen || byBytes
}

// warnOfStreams names the streams that were removed from the settings. bytes has their sizes.
func (st *status) warnOfStreams(bytes map[string]int) {
	for _, name := range slices.Sorted(maps.Keys(bytes)) {
		st.warn("the stream %s is not in the settings%s, but has %d bytes, and collects messages "+
			"until it is full: add it again, or delete it with shoalctl streams delete %[1]s (in "+
			"Go, streams.Delete)", name, st.where, bytes[name])
	}
}

func (st *status) addProtected() {
	problems, warnings := len(st.Problems), len(st.Warnings)
	for i := range st.Protected {
		st.addProtectedQueue(&st.Protected[i])
	}
	st.Problems = st.Problems[:min(len(st.Problems), problems+maxNamed)]
	st.Warnings = st.Warnings[:min(len(st.Warnings), warnings+maxNamed)]
}

func (st *status) addProtectedQueue(q *QueueFacts) {
	why := limits.CauseOfQueue(q.ClientID)
	queue := describeCause(why) + st.where
	setting := st.setting(why)
	if q.IsShortOfMemory {
		setting = metrics.MemorySetting
	}
	remedy := "connect the client"
	if q.IsConnected {
		remedy = "let the client acknowledge its messages"
	}
	refuse := func(effect string) {
		st.problem("%s is full, %s: %s, or raise %s; to drop messages instead, take the name out "+
			"of %s", queue, effect, remedy, setting, refusingSetting)
	}
	near := st.isQueueNearEnd(q.Size, q.FullAt)
	switch age := q.OldestAge; {
	case q.RefusesAll:
		refuse("so its publishers must wait")
	case len(q.FullGroups) > 0:
		refuse(fmt.Sprintf("and %q has no other member that takes its messages, so the "+
			"group's publishers must wait", q.FullGroups[0]))
	case near:
		st.warn("%s has %d messages with %d bytes, and at its limit publishers must wait, "+
			"unless another member of its group has capacity: %s, or raise %s", queue, q.Size.Len,
			q.Size.Bytes, remedy, setting)
	case age >= metrics.StallTime:
		st.warn("%s has messages that have waited for %v: %s", queue, age.Round(time.Second),
			remedy)
	}
	if q.IsConnected && !q.IsPersistent {
		st.warn("%s protects the client %q, but its messages end with its connection, unless "+
			"another member of its group takes them: let it ask for a persistent session",
			refusingSetting, q.ClientID)
	}
	if q.FilterWithQoS0 != "" && st.Settings.Names().HasClient(q.ClientID) {
		st.warn("%s names the client %q, but it has subscribed to %.200q with QoS 0, for which "+
			"nothing is kept or refused: let it subscribe with QoS 1", refusingSetting, q.ClientID,
			q.FilterWithQoS0)
	}
}

// addUnusedNames warns of names that protect nobody, as after a typo. All nodes give the same text.
func (st *status) addUnusedNames() {
	groups := make(map[string]bool)
	if st.Settings.Names().HasGroups() {
		for _, filter := range st.GroupNames() {
			groups[backpressure.GroupOf(filter)] = true
		}
	}
	var unused []string
	names, _ := st.Settings.Refusing()
	for _, name := range names {
		id, isClient := strings.CutPrefix(name, backpressure.ClientPrefix)
		switch {
		case isClient && !st.HasSession(id),
			!isClient && backpressure.IsName(name) && !groups[name]:
			unused = append(unused, name)
		case !backpressure.IsName(name) && st.HasSession(name) && !st.hasOwnQueueNamed(name):
			st.warn("%s has the name %q, which does not protect the client with that ClientID: %s",
				refusingSetting, name, backpressure.NameUsage)
		}
	}
	slices.Sort(unused)
	if unused = slices.Compact(unused); len(unused) > 0 {
		st.warn("%s has names without a session or a member, for which no message is kept: %q; %s",
			refusingSetting, unused[:min(len(unused), maxNamed)], backpressure.NameUnused)
	}
}

// hasOwnQueueNamed reports whether a bridge or a subscription has a name.
func (st *status) hasOwnQueueNamed(name string) bool {
	return !st.Settings.IsRemoved(naming.BridgePrefix+name) ||
		st.HasSession(naming.SystemPrefix+name)
}
