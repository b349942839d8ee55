package nemesis

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/cluster/history"
)

// beforeCut is how long the disks are slow or stall before their power is cut.
const beforeCut = 500 * time.Millisecond

// syncStaller is what a Target has whose disks can stop syncing until their power is cut.
type syncStaller interface{ stallSyncs(node int) }

// cutPower cuts the power of some nodes, and starts them again. Their disks are slow or stall
// before that, because in virtual time no sync would otherwise be under way.
func (f *faults) cutPower(ctx context.Context, s Step, nodes []int, detail string) {
	slowDown := func(delay time.Duration) {
		if disks, ok := f.c.(Disks); ok {
			for _, i := range nodes {
				disks.SlowDisk(i, delay)
			}
		}
	}
	if sim, ok := f.c.(syncStaller); ok && s.Size%2 == 0 {
		for _, i := range nodes {
			sim.stallSyncs(i)
		}
	} else {
		slowDown(time.Duration(s.Size) * time.Millisecond)
	}
	sleep(ctx, beforeCut)
	f.record(history.FaultKill, detail, nodes...)
	f.c.(Powered).CutPower(nodes...)
	slowDown(0)
	sleep(ctx, s.For)
	for _, i := range nodes {
		f.record(history.FaultStart, "", i)
		f.c.StartAgain(i)
	}
	for _, i := range nodes {
		f.c.AwaitServing(i)
	}
}
