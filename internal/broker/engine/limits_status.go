package engine

import (
	"cmp"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/checks"
	"github.com/shoalmq/shoal/internal/broker/fullqueue"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/broker/quota"
	"github.com/shoalmq/shoal/internal/broker/reserved"
)

// This file collects the facts from which package health makes the status and the log of drops.

// LimitStatus describes the limits that many share, as this node sees them.
func (b *Broker) LimitStatus() metrics.LimitStatus {
	f := health.Facts{
		Node: b.NodeName(), Accounts: &b.totals.Accounts, Settings: &b.own.Settings,
		Drops:           b.drops.Log(),
		DeadLetterLimit: b.cfg.DeadLetterBytes, HoldsBackLarge: b.limits.HoldsBackLarge(),
		RefusesQoS2: b.isSingleOnShards() && b.caps.HighestQoS() == 2,
		Long:        b.describeLongQueues(), Silent: b.groups.silentMembers(),
		HasSession: b.hasSession, HasStandby: b.hasStandby, GroupNames: b.groupNames,
	}
	f.WaitingForMemory = b.waiting.Counts()[health.Cause{Limit: health.Memory}]
	f.BacklogBytes, f.BacklogLimit = b.backlog.Bytes()
	fullGroups := make(map[string]bool)
	f.Own = b.describeQueues(b.own.all(), fullGroups)
	f.Protected = b.describeQueues(b.own.allProtected(), fullGroups)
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
			f.StoreFailure = checks.TextOf(err, b.log)
		}
	}
	f.CheckFailure = b.access.CheckFailure()
	return health.Of(&f)
}

// describeQueues describes queues that may refuse. fullGroups has the groups that were asked so
// far, and whether they refuse.
func (b *Broker) describeQueues(list []*Session, fullGroups map[string]bool) (all []health.Queue) {
	slices.SortFunc(list, func(x, y *Session) int { return cmp.Compare(x.clientID, y.clientID) })
	for _, s := range list {
		refusing, groups := s.describeFull()
		q, ok := s.describeQueue()
		q.RefusesAll = len(refusing) > 0
		for _, name := range groups {
			if _, known := fullGroups[name]; !known {
				fullGroups[name] = b.askGroup(name, fullqueue.Message{}).Full != ""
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
func (s *Session) describeQueue() (q health.Queue, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q = health.Queue{ClientID: s.clientID, Size: s.queueSize()}
	if o := s.own; o != nil {
		q.FullAt, q.Drops = o.FullAt(s.fill()), !o.Refuses()
		q.Tenant, q.Part, q.PartFullAt = o.LargestTenant()
		return q, true
	}
	p := s.readExtras().protected
	if p == nil {
		return q, false
	}
	q.FullAt, q.IsShortOfMemory = p.FullAt(s.fill()), p.IsShortOfMemory()
	q.IsConnected, q.IsPersistent, q.OldestAge = s.conn != nil, s.expiry > 0, s.oldestAge()
	for sub := range s.subs.All() {
		if sub.qos == 0 && !reserved.IsServerTopic(sub.filter) {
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

// givenLimits is a health.GivenFunc. The caller holds no lock.
func (b *Broker) givenLimits(clientID string) (messages, bytes bool) {
	s := b.sessions.liveSession(clientID)
	if s == nil {
		return false, false
	}
	given := s.createdBy().Queue
	return given.Messages > 0, given.Bytes > 0
}

// limitsInForce returns the limits of a client, or else those of the broker.
func (b *Broker) limitsInForce(clientID string) health.Limits {
	l := b.limits.Load()
	if s := b.sessions.Peek(clientID); s != nil {
		s.Visit(func() { l = s.limits })
	}
	_, most := b.backlog.Bytes()
	return health.Limits{
		Queue: quota.Size(l.Core.Most()), QoS0Bytes: l.QoS0Bytes, BacklogBytes: most,
		TopicLevels: l.TopicLevels, TopicLength: l.TopicLength, UserProperties: l.UserProperties,
	}
}
