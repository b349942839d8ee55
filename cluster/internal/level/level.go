// Package level defines which levels of the cluster's formats a program supports, so that nodes
// with two versions of the program can form one cluster.
//
// A level is the version of everything that the nodes exchange and store together: entries of the
// raft log with their commands, snapshots, requests and frames. A change that an older program
// would misread needs a new level. Each node announces the levels that it supports. The cluster
// uses a level that all its nodes support. It moves to the next one when the last node has been
// upgraded, and never goes back. Nothing of a later level is sent before that. A node that does not
// support the level of the cluster is refused.
//
// Additions that older programs ignore need no new level. Examples are attributes of a node, fields
// of a protobuf message, and the end of the preamble of a raft connection.
package level

import (
	"fmt"

	"github.com/shoalmq/shoal/internal/base/release"
)

// Range is the range of levels that a program supports, from Oldest to Newest.
type Range struct{ Oldest, Newest int }

// Max is the greatest possible level, because it is one byte in the raft log.
const Max = 255

// Own returns the range that this program supports. The code that needs a level has a constant for
// it, such as kv.ShardLevel, and asks membership.Member.HasLevel. The levels add:
//
//   - 2: named requests between the nodes (membership.CallNamed).
//   - 3: queues that are not in memory, in moves, commands and snapshots.
//   - 4: tables, witnesses, shards, the marks of rewritten subscriptions, QoS 2 messages of shared
//     groups outside memory, a backlog in pebble, and further named requests.
//   - 5: the time of arrival of each message, queued messages of QoS 0, the withdrawal of a claim,
//     the last resort of a relay, and further named requests.
//   - 6: named requests about full queues, and about the longest queues of tenants.
//   - 7: broadcasts that sessions share, in commands and snapshots (fsm/broadcasts_level7.go),
//     the flag of a subscription whose retained messages are not all queued yet, the
//     correction of the clock, and named requests about clocks and open exchanges. The lease of a
//     shared store comes with it, but is written at any level, since earlier versions ignore it.
//     A forwarded message says whether its acknowledgement may linger.
//   - 8: the records by which a cluster tells a successor on its shared store from a stranger; see
//     package lease. They are written at any level, since earlier versions ignore them. The
//     commands and the request with which it takes the store back need the level.
//     So does the suspension of a subscription, in its record and in the offer of a session.
//     So does the request with which a node waits for the messages of a replaced subscription.
//     So does the answer of a handler that has set a message aside.
//     A forwarded message says for how long its acknowledgement may linger.
//     A report of full queues names shared groups. The route of a sticky group has a period, which
//     decides on the active member. A failover divides the sessions of absent clients by buckets.
//     The limits of users need the level, with the request that counts a user's clients.
//     Streams need the level, and so does the request that gives a message to one client.
//     A backup has the level, because it may contain streams and the limits of users.
//   - 9: a report of full queues has the rights of their subscriptions. An entry has its source,
//     which is written at any level, since earlier versions ignore it.
//     Stored access rules that name a shared group need the level, and so does a backup.
//     The nodes ask each other for the ClientIDs of a user or a tenant.
//     A subscription has its cursor, which for a stream's own session has the numbering of its
//     positions. The nodes exchange the settings of their streams, and a restore brings cursors.
//     The replicated log has the mark of a shared store. The records of its lease have the age of
//     their cluster, which is written at any level, since earlier versions ignore it.
//     Each node has a list of broadcasts, and a session its position there; see package broadcast.
//   - 10: a store says its level; a delayed message has the login of its publisher.
func Own() Range { return Range{Oldest: 1, Newest: release.FormatLevel} }

// Override is an optional interface of a cluster's Network, for tests of upgrades in which a
// program claims to support other levels. Only this module can refer to it.
type Override interface{ Levels() Range }

// Of returns the range that a node with this Network supports.
func Of(network any) Range {
	if s, ok := network.(Override); ok {
		return s.Levels()
	}
	return Own()
}

// Supports reports whether l is in the range.
func (r Range) Supports(l int) bool { return r.Oldest <= l && l <= r.Newest }

// String returns the form that Parse reads.
func (r Range) String() string { return fmt.Sprintf("%d-%d", r.Oldest, r.Newest) }

// Parse reads the announcement of a node. A node without one supports only the first level.
func Parse(s string) (Range, error) {
	if s == "" {
		return Range{1, 1}, nil
	}
	var r Range
	if n, err := fmt.Sscanf(s, "%d-%d", &r.Oldest,
		&r.Newest); n != 2 || err != nil || r.Oldest < 1 || r.Newest < r.Oldest || r.Newest > Max ||
		r.String() != s {
		return Range{}, fmt.Errorf("levels %q are not such as \"1-2\"", s)
	}
	return r, nil
}
