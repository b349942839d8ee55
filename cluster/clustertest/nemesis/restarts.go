package nemesis

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/cluster/history"
)

// restarts does what a step says if that is a restart that is quick, of a node or of the
// leader. It returns whether it is.
func (f *faults) restarts(ctx context.Context, s Step, a int, detail string) bool {
	switch s.Kind {
	case QuickRestart:
		f.back(ctx, a, detail, s.For)
	case KillLeader:
		f.back(ctx, f.leader(a), detail, s.For)
	case slowDisks:
		f.restartOnSlowDisks(ctx, s, detail)
	case MovedRestart:
		f.moved(ctx, s, a, detail)
	case CrashLoop:
		f.crashLoop(ctx, s, a, detail)
	case Wipe:
		f.wipe(ctx, s, a, detail)
	case Damage:
		f.damage(ctx, s, a, detail)
	case PowerCut:
		f.cutPower(ctx, s, s.Nodes[:1], detail)
	case PowerCutMost:
		f.cutPower(ctx, s, s.Nodes[:max(1, len(s.Nodes)-1)], detail)
	case PowerCutAll:
		f.cutPower(ctx, s, s.Nodes, detail)
	default:
		return false
	}
	return true
}

// back kills a node and has it back after a while.
func (f *faults) back(ctx context.Context, node int, detail string, after time.Duration) {
	f.kill(node, detail)
	sleep(ctx, after)
	f.restart(node)
}

// restartOnSlowDisks kills the leader while all disks are slow. They stay so until all nodes serve.
func (f *faults) restartOnSlowDisks(ctx context.Context, s Step, detail string) {
	f.record(SlowDisk, detail, s.Nodes...)
	for _, i := range s.Nodes {
		f.c.(Disks).SlowDisk(i, time.Duration(s.Size)*time.Millisecond)
	}
	sleep(ctx, s.For)
	f.back(ctx, f.leader(s.Nodes[0]), detail, s.For)
	f.allServe()
	f.record("disk well", "", s.Nodes...)
	for _, i := range s.Nodes {
		f.c.(Disks).SlowDisk(i, 0)
	}
}

// leader returns the node that leads, or another if none does.
func (f *faults) leader(otherwise int) int {
	if leader := f.c.(Leaders).Leader(); leader >= 0 {
		return leader
	}
	return otherwise
}

const (
	// gathering is how long clients have to come to a node, elsewhere how long they stay away
	// from it afterwards.
	gathering = 2 * time.Second
	elsewhere = 2 * time.Second
)

func (f *faults) moved(ctx context.Context, s Step, a int, detail string) {
	f.record("gather", detail, a)
	f.herd.gather(a)
	sleep(ctx, gathering+time.Duration(s.Size)*time.Millisecond)
	f.herd.scatter(a)
	f.back(ctx, a, detail, s.For)
	sleep(ctx, elsewhere)
	f.herd.disperse()
}

// crashLoop lets a node run for none, one, two or three times as long as it is down.
func (f *faults) crashLoop(ctx context.Context, s Step, a int, detail string) {
	for i := range s.Size {
		f.kill(a, detail)
		sleep(ctx, s.For)
		f.record("start", "", a)
		f.c.StartAgain(a)
		sleep(ctx, time.Duration(i%4)*s.For)
	}
	f.c.AwaitServing(a)
}

// killAll kills all nodes, calls meanwhile, and starts them again.
func (f *faults) killAll(ctx context.Context, s Step, detail string, meanwhile func()) {
	for _, i := range s.Nodes {
		f.kill(i, detail)
	}
	meanwhile()
	sleep(ctx, s.For)
	for _, i := range s.Nodes {
		f.record("start", "", i)
		f.c.StartAgain(i)
	}
	for _, i := range s.Nodes {
		f.c.AwaitServing(i)
	}
}

func (f *faults) loseAll() {
	f.rec.Fault(history.FaultLoseAll, "", "")
	for i := range f.c.Nodes() {
		f.c.(Wiper).Wipe(i)
	}
}

// killOrStop kills a node in half of the steps, and stops it gracefully in the others.
func (f *faults) killOrStop(s Step, a int, detail string) {
	if s.For.Milliseconds()%2 == 0 {
		f.kill(a, detail)
		return
	}
	f.record(Stop, detail, a)
	f.c.Stop(a)
}

func (f *faults) wipe(ctx context.Context, s Step, a int, detail string) {
	f.killOrStop(s, a, detail)
	sleep(ctx, s.For)
	f.record(Wipe, "", a)
	f.c.(Wiper).Wipe(a)
	f.restart(a)
}
