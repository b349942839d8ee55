package backpressure

import (
	"slices"

	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/topics"
)

// Reports has what the other nodes have reported. It never changes, and nil has no report.
type Reports struct {
	queues     filterlist.Values[*FullQueue]     // without those of groups
	groups     map[string]map[string][]FullQueue // by group, by node
	groupNames filterlist.Values[string]         // the keys of groups
}

// NewReports returns nil if no node has reported a queue.
func NewReports(byNode map[string][]FullQueue) *Reports {
	r := &Reports{
		queues: topics.NewIndex[*FullQueue](), groupNames: topics.NewIndex[string](),
		groups: make(map[string]map[string][]FullQueue),
	}
	isEmpty := true
	for node, list := range byNode {
		for i := range list {
			r.add(node, &list[i])
			isEmpty = false
		}
	}
	if isEmpty {
		return nil
	}
	return r
}

func (r *Reports) add(node string, q *FullQueue) {
	share, shared, _ := topics.ParseShare(q.Filter)
	if !shared {
		r.queues.Add(q.Filter, q)
		return
	}
	if r.groups[q.Filter] == nil {
		r.groups[q.Filter] = make(map[string][]FullQueue)
		r.groupNames.Add(share.Filter, q.Filter)
	}
	r.groups[q.Filter][node] = append(r.groups[q.Filter][node], *q)
}

// Refuser returns the ClientID of a queue that refuses a message for a subscription that is not
// shared, or "".
func (r *Reports) Refuser(m Message) string {
	if r == nil {
		return ""
	}
	for _, q := range r.queues.AppendMatches(nil, m.Topic) {
		if q.Refuses(m) {
			return q.ClientID
		}
	}
	return ""
}

// GroupsFor returns the reported groups that match a topic.
func (r *Reports) GroupsFor(topic string) []string {
	if r == nil {
		return nil
	}
	return r.groupNames.AppendMatches(nil, topic)
}

// AnswerOf asks the members that a group has on one node. It returns false without a report.
func (r *Reports) AnswerOf(group, node string, m Message) (_ Answer, reported bool) {
	if r == nil {
		return Answer{}, false
	}
	members, reported := r.groups[group][node]
	return AnswerOf(slices.Values(members), m), reported
}

// AnswerOfAll asks all reported members of a group. These include the members on a failed node,
// while they are being restored.
func (r *Reports) AnswerOfAll(group string, m Message) (a Answer) {
	if r == nil {
		return a
	}
	for _, members := range r.groups[group] {
		a = a.And(AnswerOf(slices.Values(members), m))
	}
	return a
}

// FullGroups returns the groups that have a full member.
func (r *Reports) FullGroups() (groups []string) {
	if r == nil {
		return nil
	}
	for group, nodes := range r.groups {
		for _, members := range nodes {
			if full, _ := count(members); full > 0 {
				groups = append(groups, group)
				break
			}
		}
	}
	return groups
}

// FullNodes returns the nodes on which all members of a group are full.
func (r *Reports) FullNodes(group string) (nodes []string) {
	for node, members := range r.membersOf(group) {
		if _, withRoom := count(members); withRoom == 0 {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// hasMoreRoom reports whether a node may take a message of a group that it did not take before.
func (r *Reports) hasMoreRoom(before *Reports, group string) bool {
	for node, members := range before.membersOf(group) {
		wereFull, hadRoom := count(members)
		full, withRoom := count(r.membersOf(group)[node])
		if full < wereFull || withRoom > hadRoom {
			return true
		}
	}
	return false
}

// membersOf returns the reported members of a group, by node.
func (r *Reports) membersOf(group string) map[string][]FullQueue {
	if r == nil {
		return nil
	}
	return r.groups[group]
}

func count(members []FullQueue) (full, withRoom int) {
	for _, q := range members {
		if q.Room == HasSpace {
			withRoom++
		}
	}
	return len(members) - withRoom, withRoom
}
