package sys

import "time"

// The white-box tests of package node put a node into states that no sequence of calls reaches
// reliably. This file opens to them what other code must not touch; a test in repotest fails if
// anything but a test calls Internals or Build.

// TreeInternals are the private parts of a Tree.
type TreeInternals struct {
	Started *time.Time
}

// Internals is for tests only.
func (t *Tree) Internals() TreeInternals {
	return TreeInternals{
		Started: &t.started,
	}
}
