package nemesis

import (
	"context"
	"time"
)

// The faults that need real processes and servers. They can happen only to the Targets of Shoal's
// own tests, which name them.
const (
	diskError     Kind = "disk-error"     // each write of a node to a file fails
	noDescriptors Kind = "no-descriptors" // a node can open neither files nor sockets
	// storeSwitch makes a replica the primary, while the old one stays connected.
	storeSwitch Kind = "store-switch"
)

// systems is what a Target has whose nodes can be refused things by the operating system. They must
// come back without a restart.
type systems interface {
	FailWrites(node int) (mend func())
	TakeDescriptors(node int) (mend func())
}

// replicatedStores is what a Target has whose store has a replica.
type replicatedStores interface {
	// SwitchPrimary returns when the old primary is a replica. It stands still for a time first.
	SwitchPrimary(standstill time.Duration)
}

// system does what a step says if it is one of these faults. It returns whether it is.
func (f *faults) system(ctx context.Context, s Step, detail string) bool {
	switch s.Kind {
	case diskError, noDescriptors:
		begin := f.c.(systems).FailWrites
		if s.Kind == noDescriptors {
			begin = f.c.(systems).TakeDescriptors
		}
		node := s.Nodes[0]
		f.record(s.Kind, detail, node)
		mend := begin(node)
		sleep(ctx, s.For)
		f.record("disk well", "", node)
		mend()
	case storeSwitch:
		f.rec.Fault(string(s.Kind), "", detail)
		f.c.(replicatedStores).SwitchPrimary(time.Duration(s.Size) * s.For)
		f.rec.Fault("store well", "", "")
		f.storeWell = time.Now()
	default:
		return false
	}
	return true
}
