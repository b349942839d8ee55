package fullqueue

import (
	"slices"

	"github.com/shoalmq/shoal/topics"
)

// Reports has what the other nodes have reported. It never changes, and nil has no report.
type Reports struct {
	queues     *topics.Index[*Queue]         // without those of groups
	groups     map[string]map[string][]Queue // by group, by node
	groupNames *topics.Index[string]         // the keys of groups
}

// NewReports returns nil if no node has reported a queue.
func NewReports(byNode map[string][]Queue) *Reports {
	r := &Reports{
		queues: topics.NewIndex[*Queue](), groupNames: topics.NewIndex[string](),
		groups: make(map[string]map[string][]Queue),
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

func (r *Reports) add(node string, q *Queue) {
	share, shared, _ := topics.ParseShare(q.Filter)
	if !shared {
		r.queues.Add(q.Filter, q)
		return
	}
	if r.groups[q.Filter] == nil {
		r.groups[q.Filter] = make(map[string][]Queue)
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

// FullMembers returns the number of full members, for each group that has one.
func (r *Reports) FullMembers() map[string]int {
	if r == nil {
		return nil
	}
	counts := make(map[string]int)
	for group, nodes := range r.groups {
		for _, members := range nodes {
			for _, q := range members {
				if q.Room != HasRoom {
					counts[group]++
				}
			}
		}
	}
	return counts
}
