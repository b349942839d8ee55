package history

import (
	"fmt"
	"strings"
)

// gap is a known gap of docs/gaps.md that the checker accepts. Only those of full queues
// accept a lost message.
type gap int

const (
	gapDupAfterFailure gap = iota
	gapDupAfterResend
	gapCopyWithoutDup
	gapMemberWithoutQoS2
	gapGroupBacklogCopy
	gapRetainedAgain
	gapRefusedBySome
	gapGroupOrder
	gapWillAfterDisconnect
	gapWillOfRefusedConnect
	gapWillWhileStoreFails
	gapWillAfterTotalLoss
	gapQueueFull
	gapTenantQueuesFull
	numberOfGaps
)

// gapNames has the names that the gaps have in the manual.
var gapNames = [numberOfGaps]string{
	gapDupAfterFailure:      "dup-after-failure",
	gapDupAfterResend:       "dup-after-resend",
	gapCopyWithoutDup:       "copy-without-dup",
	gapMemberWithoutQoS2:    "member-without-qos2",
	gapGroupBacklogCopy:     "group-backlog-copy",
	gapRetainedAgain:        "retained-again",
	gapRefusedBySome:        "refused-by-some",
	gapGroupOrder:           "group-order",
	gapWillAfterDisconnect:  "will-after-disconnect",
	gapWillOfRefusedConnect: "will-of-refused-connect",
	gapWillWhileStoreFails:  "will-while-store-fails",
	gapWillAfterTotalLoss:   "will-after-total-loss",
	gapQueueFull:            "queue-full",
	gapTenantQueuesFull:     "tenant-queues-full",
}

// gapCounts says how often each gap was seen.
type gapCounts [numberOfGaps]int

func (g gapCounts) String() string {
	var seen []string
	for i, n := range g {
		if n > 0 {
			seen = append(seen, fmt.Sprint(gapNames[i], " ", n))
		}
	}
	if len(seen) == 0 {
		return "none"
	}
	return strings.Join(seen, ", ")
}

// accept counts something that would be a violation without this gap.
func (c *checker) accept(g gap) { c.Summary.gaps[g]++ }
