package sharing

import (
	"time"

	"github.com/shoalmq/shoal/internal/state/session"
)

// StallInterval is the time between two checks.
const StallInterval = 250 * time.Millisecond

const (
	// silentChecks is the number of consecutive checks that must find no new acknowledgement.
	silentChecks = 8
	// recoveredRate is the number of acknowledgements per second with which a member takes part
	// again although it has a backlog.
	recoveredRate = 20
	// firstStep and maxStep bound the number of messages that one check redelivers.
	firstStep, maxStep = 64, 8192
)

// StallWatch decides whether a member of shared groups hangs, and how much of its backlog goes to
// the other members. The rules are:
//
//   - A member with a backlog is checked once in each StallInterval. If it acknowledges nothing for
//     two seconds, it has stalled.
//   - It takes part again when it acknowledges fast enough.
//   - Each check redelivers twice as much as the last one. If the other members hang as well, they
//     stall before they have got all.
//
// It takes no lock and does no I/O. The engine runs the checks, and redelivers.
type StallWatch struct {
	total      uint32 // of the acknowledgements at the last check
	silent     int    // consecutive checks at which total was the same
	step       int    // how many messages the next check may redeliver
	last       uint64 // the last entry when redelivers was set
	redelivers bool
}

// NewStallWatch returns the StallWatch of a member that has sent so many acknowledgements.
func NewStallWatch(total uint32) StallWatch { return StallWatch{total: total, step: firstStep} }

// Check reports whether the member counts as stalled now. total is the number of its
// acknowledgements, and rate that per second.
func (w *StallWatch) Check(wasStalled bool, total uint32, rate int) (isStalled bool) {
	w.silent++
	if total != w.total {
		w.silent = 0
		w.total = total
	}
	if wasStalled {
		return rate < recoveredRate || w.silent > 0
	}
	return w.silent >= silentChecks
}

// Handover says which messages of a group other members get.
type Handover byte

// The zero Handover is none.
const (
	// HandOverEarlier is for a standby. It keeps what has come since the redelivery started,
	// because the active member could not take that.
	HandOverEarlier Handover = iota + 1
	HandOverAll
)

// Reserve reserves the next messages for other members, among the unsent ones that mayGo allows.
// groups has the groups that have such a member.
func (w *StallWatch) Reserve(q *session.Session, groups map[string]Handover,
	mayGo func(*session.Entry) bool,
) (reserved []session.Entry) {
	if !w.redelivers {
		w.last = q.Last()
	}
	w.redelivers = len(groups) > 0
	if n := w.step; w.redelivers {
		reserved = q.Reserve(func(e *session.Entry) bool {
			share := groups[e.Share]
			goes := n > 0 && e.State == session.Queued &&
				(share == HandOverAll || share == HandOverEarlier && e.Seq <= w.last) && mayGo(e)
			if goes {
				n--
			}
			return goes
		})
	}
	w.step = min(max(2*len(reserved), firstStep), maxStep)
	return reserved
}

// Redelivers reports whether the last call of Reserve had a group.
func (w *StallWatch) Redelivers() bool { return w.redelivers }
