package format

import (
	"fmt"

	"github.com/shoalmq/shoal/internal/base/release"
)

// Levels is the range of levels that a program supports, from Oldest to Newest.
type Levels struct{ Oldest, Newest int }

// MaxLevel is the greatest possible level, because it is one byte in the raft log.
const MaxLevel = 255

// OwnLevels returns the range that this program supports: the level of the release before it, and
// its own. It reads the log and the snapshots of all earlier levels too, but writes none of them.
//
// Both releases have level 11, so the range is a single level. Code that needs a later one must ask
// membership.Member.HasLevel, and be listed here.
func OwnLevels() Levels { return Levels{Oldest: release.OldestLevel, Newest: release.FormatLevel} }

// OverrideLevels is an optional interface of a cluster's Network, for tests of upgrades in which a
// program claims to support other levels. Only this module can refer to it.
type OverrideLevels interface{ Levels() Levels }

// LevelsOf returns the range that a node with this Network supports.
func LevelsOf(network any) Levels {
	if s, ok := network.(OverrideLevels); ok {
		return s.Levels()
	}
	return OwnLevels()
}

// Supports reports whether l is in the range.
func (r Levels) Supports(l int) bool { return r.Oldest <= l && l <= r.Newest }

// String returns the form that ParseLevels reads.
func (r Levels) String() string { return fmt.Sprintf("%d-%d", r.Oldest, r.Newest) }

// ParseLevels reads the announcement of a node. A node without one supports only the first level.
func ParseLevels(s string) (Levels, error) {
	if s == "" {
		return Levels{1, 1}, nil
	}
	var r Levels
	if n, err := fmt.Sscanf(s, "%d-%d", &r.Oldest,
		&r.Newest); n != 2 || err != nil || r.Oldest < 1 || r.Newest < r.Oldest ||
		r.Newest > MaxLevel ||
		r.String() != s {
		return Levels{}, fmt.Errorf("levels %q are not such as \"1-2\"", s)
	}
	return r, nil
}
