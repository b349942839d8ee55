package backup

import (
	"context"
	"fmt"

	"github.com/shoalmq/shoal/internal/broker/admission"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/sharerules"
	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/internal/broker/streamname"
	"github.com/shoalmq/shoal/internal/broker/tenancy"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// level is the format level of the backups that this version writes, and the highest that it reads.
// Its subscriptions may have cursors, and its access rules may name a shared group.
const level = 9

// A backup has an earlier level if its cluster or its reader needs that.
const (
	streamLevel  = stream.Level // it may have streams, and users with limits
	pendingLevel = engine.RetainedPendingLevel
	timedLevel   = core.TimedLevel // its subscriptions have no RetainedPending
	untimedLevel = 4               // nor have its messages a time of arrival
	plainLevel   = 2               // nor does it have kindReference and kindTable
)

// levelUpTo returns the newest level of backups that a reader of the format level highest knows.
func levelUpTo(highest int) uint64 {
	for _, known := range []int{level, streamLevel, pendingLevel, timedLevel, untimedLevel} {
		if known <= highest {
			return uint64(known)
		}
	}
	return plainLevel
}

// level returns the format level of the backups that all nodes can read.
func (s *Service) level() uint64 {
	if s.cl == nil {
		return level
	}
	return levelUpTo(s.cl.Level())
}

// levelFor returns the level of this backup. See Take for highest.
func (t *taking) levelFor(highest int) uint64 {
	if highest == 0 {
		return t.level()
	}
	if len(t.records) > 0 {
		highest = max(highest, untimedLevel)
	}
	return min(t.level(), levelUpTo(highest))
}

// The first byte of a record in usersTable is its format; see auth/builtin/record.go.
const (
	userWithTenant = 2
	userWithLimits = 3
	ruleWithGroup  = 4
)

// checkLevel returns an error if a node of the cluster could not use what is to be restored. It
// goes by the contents and not by the level of the backup, because most backups of a later level
// have nothing that needs it.
func (s *Service) checkLevel(ctx context.Context, c *contents, changes []tableChange) error {
	needed, things := neededLevel(c, changes)
	if s.cl == nil || needed == 0 {
		return nil
	}
	if err := s.cl.AwaitLevel(ctx, needed, things); err != nil {
		return fmt.Errorf("shoal: nothing was restored: %w", err)
	}
	return nil
}

// neededLevel returns the highest format level that the sessions of c and the changes need, and the
// things that need it. The level is 0 if there are none.
func neededLevel(c *contents, changes []tableChange) (needed int, things string) {
	need := func(atLeast int, what string) {
		if atLeast > needed {
			needed = atLeast
			things = what
		}
	}
	for _, session := range c.sessions {
		if _, _, ok := streamname.SplitSession(session.ClientID); ok {
			need(stream.Level, "streams")
		}
	}
	for _, change := range changes {
		name, _ := change.Split()
		if name != usersTable || change.deletes || change.Value() == "" {
			continue
		}
		switch change.Value()[0] {
		case userWithTenant:
			need(tenancy.Level, "tenants")
		case userWithLimits:
			need(admission.UsersLevel, "the limits and networks of users")
		case ruleWithGroup:
			need(sharerules.Level, "access rules that name a shared group")
		}
	}
	return needed, things
}
