package node

import (
	"context"
	"maps"
	"math"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// Every node has the backlog of the whole cluster, so the smallest disk limits it. A node whose
// disk has little space tells the others how much, several times a second. Each node then limits
// the backlog to its present size and a part of that space, and so stops in time also between two
// reports.
//
// The disk of a witness limits the backlog only while the others need its vote. Until then it may
// fill up, which stops nobody but the witness.

const (
	// roomRequest has the space of the sender's disk in bytes, 0 if there is none, and then the
	// result of limits.Backlog.OwnRoom.
	roomRequest = "room"
	// littleRoom is more than a cluster fills between two checks of a large disk.
	littleRoom   = 2 << 30
	roomInterval = 250 * time.Millisecond
	// growthInterval is the time between two looks at the backlog while a disk has little space.
	growthInterval = 25 * time.Millisecond
	// growthShare is the space divided by the growth of the backlog that causes an early check.
	growthShare = 4 * bytesPerByte
	// roomValid is how long a report counts. A node that is offline does not limit the others.
	roomValid = 5 * time.Second
	// bytesPerByte is the space that a new byte of backlog takes for a while: in the replicated
	// log, in the log of the store, and in its files.
	bytesPerByte = 3
)

// disks has the limits for the backlog that the disks of the nodes require.
type disks struct {
	own kv.RoomTeller // nil without a disk

	mu      sync.Mutex
	ownRoom int64                // at the last check
	limits  map[string]diskLimit // by node
}

type diskLimit struct {
	room, bytes int64
	forQueues   int64 // see limits.Backlog.OwnRoom; only for other nodes
	until       time.Time
}

// watchDisks checks this node's disk, and ends the limits that are no longer reported.
func (n *clusterNode) watchDisks() {
	var asking sync.WaitGroup
	defer asking.Wait()
	var warning syncx.Seldom
	for pause, had := roomInterval, int64(math.MaxInt64); n.awaitDiskCheck(pause, had); {
		room := int64(math.MaxInt64)
		if n.disks.own != nil {
			room = max(0, n.disks.own.Room(n.Context()))
		}
		n.limitBacklog(n.Name(), room, math.MaxInt64)
		forQueues := n.b.Backlog().OwnRoom()
		if room < littleRoom && n.IsWitness() && n.ServersAreMajority() {
			room = math.MaxInt64
		}
		bytes, _ := n.b.Backlog().Bytes()
		if room == 0 && bytes > 0 && warning.Due(time.Minute) {
			n.Log().Error("the disk is nearly full; all nodes refuse messages that would add to the "+
				"backlog", "backlog_bytes", bytes)
		}
		pause = time.Second
		if room < littleRoom || n.IsWitness() {
			pause = roomInterval
		}
		if min(room, had) < littleRoom {
			report := codec.AppendUint(codec.AppendUint(nil, uint64(room)), uint64(forQueues))
			n.report(&asking, roomRequest, report)
		}
		had = room
	}
}

// awaitDiskCheck waits for pause, and returns false if the node stops. It returns early if the
// backlog takes much of a small space. A burst would otherwise reach the limit of the last check,
// and be refused although the disk has space.
func (n *clusterNode) awaitDiskCheck(pause time.Duration, room int64) bool {
	if room >= littleRoom {
		return n.Sleep(pause)
	}
	before, _ := n.b.Backlog().Bytes()
	for ; pause > 0; pause -= growthInterval {
		if !n.Sleep(growthInterval) {
			return false
		}
		if bytes, _ := n.b.Backlog().Bytes(); bytes-before > room/growthShare {
			break
		}
	}
	return true
}

func (n *clusterNode) hearRoom(_ context.Context, from string, request []byte) ([]byte, error) {
	r := codec.NewReader(request)
	room, forQueues := r.Uint(), min(r.Uint(), math.MaxInt64)
	if r.Err() == nil {
		n.limitBacklog(from, int64(min(room, littleRoom)), int64(forQueues))
	}
	return nil, r.Err()
}

// limitBacklog records the space of a node's disk, and applies the limit of the smallest one.
func (n *clusterNode) limitBacklog(node string, room, forQueues int64) {
	bytes, _ := n.b.Backlog().Bytes()
	n.disks.mu.Lock()
	defer n.disks.mu.Unlock()
	report := diskLimit{room: room, forQueues: forQueues}
	least, all := n.disks.record(node, node == n.Name(), report, bytes)
	n.b.Backlog().SetDiskLimit(least.bytes)
	n.b.Backlog().SetDisks(all)
	if n.spool != nil {
		n.spool.SetRoom(least.room)
	}
}

// record returns the limit of the smallest disk with little space, and what is known of all disks.
// bytes is the size of the backlog. The caller holds d.mu.
func (d *disks) record(node string, isOwn bool, report diskLimit, bytes int64,
) (least diskLimit, all limits.Disks) {
	now := time.Now()
	if d.limits == nil {
		d.limits = make(map[string]diskLimit)
		d.ownRoom = math.MaxInt64 // another node may report before the first check
	}
	if isOwn {
		d.ownRoom = report.room
	}
	// Without a backlog there is nothing to limit, however full the disk is.
	report.bytes, report.until = max(1, bytes+report.room/bytesPerByte), now.Add(roomValid)
	d.limits[node] = report
	maps.DeleteFunc(d.limits, func(_ string, l diskLimit) bool {
		return l.room >= littleRoom || now.After(l.until)
	})
	least = diskLimit{room: math.MaxInt64}
	all = limits.Disks{Free: d.ownRoom, RoomElsewhere: math.MaxInt64}
	for _, l := range d.limits {
		all.RoomElsewhere = min(all.RoomElsewhere, l.forQueues)
		all.IsAnyFull = all.IsAnyFull || l.room == 0
		if least.bytes == 0 || l.bytes < least.bytes {
			least = l
		}
	}
	if least.room == 0 {
		least.bytes = metrics.NoRoom
	}
	return least, all
}
