// Package level defines which levels of the cluster's formats a program supports, so that nodes
// with two versions of the program can form one cluster.
//
// A level is the version of everything that the nodes exchange and store together: entries of the
// raft log with their commands, snapshots, requests and frames. A change that an older program
// would misread needs a new level. Each node announces the levels that it supports. The cluster
// uses a level that all its nodes support. It moves to the next one when the last node has been
// upgraded, and never goes back. Nothing of a later level is sent before that. A node that does not
// support the level of the cluster is refused. A cluster whose level is below the range of its
// leader is raised to that range before it admits a node.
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

// Own returns the range that this program supports: the level of the release before it, and its
// own. It reads the log and the snapshots of all earlier levels too, but writes none of them.
//
// Code that needs the newest level asks membership.Member.HasLevel. Level 11 adds:
//
//   - The nodes ask each other for their long queues, and shorten them; see package backlog.
//   - A store or a node keeps the space for its queues over a restart; see backlog.RoomFile.
//   - The session of a declared subscription is marked; see engine.DeclaredExpiry.
//   - A cluster stores the runs of its shared store; see package lease.
//   - The lock of a service has a session of its own; see package services.
//   - A session may belong to a guest or to a certificate; see fsm.CreatorLevel.
//   - A forwarded message says by how much a limit has shortened its expiry.
func Own() Range { return Range{Oldest: release.OldestLevel, Newest: release.FormatLevel} }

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
