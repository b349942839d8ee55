package engine

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/monitor"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// This file collects the facts from which package monitor makes the status and the log of drops.

// LimitStatus describes the limits that many share, as this node sees them.
func (b *Broker) LimitStatus() metrics.LimitStatus {
	f := monitor.Facts{
		Node: b.NodeName(), Accounts: &b.totals.Accounts, Settings: &b.system.SystemSettings,
		Drops:           b.drops.Log(),
		DeadLetterLimit: b.cfg.DeadLetterBytes, HoldsBackLarge: b.limits.HoldsBackLarge(),
		RefusesQoS2: b.isSingleOnShards() && b.caps.HighestQoS() == 2,
		Long:        b.describeLongQueues(), Silent: b.groups.silentMembers(),
		HasSession: b.hasSession, HasStandby: b.hasStandby, GroupNames: b.groupNames,
	}
	f.WaitingForMemory = b.waiting.Counts()[limits.Cause{Limit: limits.CauseMemory}]
	f.BacklogBytes, f.BacklogLimit = b.backlog.Bytes()
	fullGroups := make(map[string]bool)
	f.Own = b.describeQueues(b.system.all(), fullGroups)
	f.Protected = b.describeQueues(b.system.allProtected(), fullGroups)
	for key := range b.stillEnding.Range {
		if s, ok := key.(*Session); ok {
			f.StillEnding = append(f.StillEnding, s.clientID)
		}
	}
	if last := b.access.LoginFailure(); last != nil {
		f.AuthFailure = last.Text()
	}
	if w := b.journal.KVWriter(); w != nil && w.Refuses() {
		if err := w.Failure(); err != nil {
			f.StoreFailure = access.FailureText(err, b.log)
		}
	}
	f.CheckFailure = b.access.CheckFailure()
	return monitor.StatusOf(&f)
}

// describeQueues describes queues that may refuse. fullGroups has the groups that were asked so
// far, and whether they refuse.
func (b *Broker) describeQueues(list []*Session,
	fullGroups map[string]bool,
) (all []monitor.QueueFacts) {
	slices.SortFunc(list, func(x, y *Session) int { return cmp.Compare(x.clientID, y.clientID) })
	for _, s := range list {
		refusing, groups := s.describeFull()
		q, ok := s.describeQueue()
		q.RefusesAll = len(refusing) > 0
		for _, name := range groups {
			if _, known := fullGroups[name]; !known {
				fullGroups[name] = b.askGroup(name, backpressure.Message{}).Full != ""
			}
			if fullGroups[name] {
				q.FullGroups = append(q.FullGroups, name)
			}
		}
		if ok {
			all = append(all, q)
		}
	}
	return all
}

// describeQueue returns false for a client that is not protected.
func (s *Session) describeQueue() (q monitor.QueueFacts, ok bool) {
	s.lock()
	defer s.unlock()
	q = monitor.QueueFacts{ClientID: s.clientID, Size: s.queueSize()}
	if s.system != nil {
		s.system.describe(&q)
		return q, true
	}
	p := s.readExtras().protected
	if p == nil {
		return q, false
	}
	q.FullAt, q.IsShortOfMemory = p.FullAt(s.fill()), p.IsShortOfMemory()
	q.IsConnected, q.IsPersistent, q.OldestAge = s.conn != nil, s.expiry > 0, s.oldestAge()
	for sub := range s.subs.All() {
		if sub.qos == 0 && !naming.IsServerTopic(sub.filter) {
			q.FilterWithQoS0 = sub.filter
			break
		}
	}
	return q, true
}

// groupNames returns the groups that have a member on any node, some of them twice.
func (b *Broker) groupNames() (names []string) {
	if b.cluster != nil {
		names = b.cluster.State().GroupNames()
	}
	b.groups.mu.Lock()
	defer b.groups.mu.Unlock()
	return slices.AppendSeq(names, maps.Keys(b.groups.byName))
}

// givenLimits is a monitor.GivenFunc. The caller holds no lock.
func (b *Broker) givenLimits(clientID string) (messages, bytes bool) {
	s := b.sessions.liveSession(clientID)
	if s == nil {
		return false, false
	}
	given := s.createdBy().Queue
	s.Visit(func() { bytes = s.bridge().hasRingBytes() })
	return given.Messages > 0, given.Bytes > 0 || bytes
}

// limitsInForce returns the limits of a client, or for "" those of the broker. The limit of the
// queue is zero if the client's session has ended, because the broker's may not have applied to it.
func (b *Broker) limitsInForce(clientID string) monitor.DropLimits {
	l := b.limits.Load()
	var queue core.Size
	if clientID == "" {
		queue = l.Core.Most("")
	} else if s := b.sessions.Peek(clientID); s != nil {
		s.Visit(func() { l, queue = s.limits, s.shownQueueLimit() })
	}
	_, most := b.backlog.Bytes()
	return monitor.DropLimits{
		Queue: limits.Size(queue), QoS0Bytes: l.QoS0Bytes, BacklogBytes: most,
		TopicLevels: l.TopicLevels, TopicLength: l.TopicLength, UserProperties: l.UserProperties,
	}
}

// maxLongQueues limits the queues that the status names.
const maxLongQueues = 10

// longQueues has the ClientIDs of some stored queues that have grown long; see isLong.
type longQueues struct {
	mu  sync.Mutex // taken after Session.mu
	ids map[string]struct{}
}

// isLong reports whether a client's queue is limited by its store, and has half of its limit, or
// more than a queue in memory may have. The caller holds s.mu.
func (s *Session) isLong() bool {
	mayOverflow := s.limits.Queue().Overflow != limits.Overflow{}
	return s.system == nil && mayOverflow && s.queue.Bytes() > limits.MinCapacity/2 &&
		(s.queue.Overfull() || s.conn == nil && s.queue.Bytes() > s.queueLimit().Bytes/2)
}

// noteIfLong lets the status name a client's queue long before that is full. The caller holds s.mu.
func (s *Session) noteIfLong() {
	if !s.isLong() {
		return
	}
	long := &s.b.longQueues
	long.mu.Lock()
	defer long.mu.Unlock()
	if long.ids == nil {
		long.ids = make(map[string]struct{})
	}
	if len(long.ids) < maxLongQueues {
		long.ids[s.clientID] = struct{}{}
	}
}

// describeLongQueues returns the queues that are still long, and forgets the others.
func (b *Broker) describeLongQueues() (list []monitor.QueueFacts) {
	long := &b.longQueues
	long.mu.Lock()
	ids := slices.Sorted(maps.Keys(long.ids))
	long.mu.Unlock()
	for _, id := range ids {
		before := len(list)
		if s := b.sessions.Peek(id); s != nil {
			s.Visit(func() {
				if s.isLong() && (s.phase.Lives() || s.phase == PhaseAsleep) {
					f := s.fill()
					list = append(list, monitor.QueueFacts{
						ClientID: id, Size: f.Size,
						FullAt: f.Most,
					})
				}
			})
		}
		if len(list) == before {
			long.mu.Lock()
			delete(long.ids, id)
			long.mu.Unlock()
		}
	}
	return list
}
