package clustertest

import (
	"cmp"
	"math"
	"sync"
	"syscall"
	"time"

	"github.com/shoalmq/shoal/cluster/internal/faults"
)

// SlowDisk delays each write to the disk of a node, and each sync, until it is called with 0. It
// affects raft's log and snapshots, even after a restart. The cluster needs [WithDisk].
func (c *Cluster) SlowDisk(i int, delay time.Duration) {
	p := c.nodes[i].plate
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay = delay
	if p.turned != nil {
		close(p.turned)
		p.turned = nil
	}
}

// FullDisk makes the disk of a node full, or provides space again. Writes to a full disk fail
// with ENOSPC after about half of the data. FullDisk affects the same files as SlowDisk. The
// cluster needs [WithDisk]. A node may be started while its disk is full.
//
// Other nodes and clients treat a node with a full disk as lost. It returns by itself when
// there is space again.
func (c *Cluster) FullDisk(i int, full bool) {
	p := c.nodes[i].plate
	p.mu.Lock()
	defer p.mu.Unlock()
	p.full = full
}

// WithFreeSpace lets the disk of each node and the [SharedStorage] report the given number of free
// bytes, whatever they have stored. By default a queue is limited by the free space, so this lets a
// test fill a queue without a setting in the broker.
func WithFreeSpace(bytes int64) Option { return func(o *options) { o.freeSpace = bytes } }

// Space implements faults.Small.
func (h *head) Space() int64 { return cmp.Or(h.plate.freeSpace, math.MaxInt64) }

// plate is the disk of a node. It remains the same when the node restarts.
type plate struct {
	freeSpace int64 // see WithFreeSpace; it never changes

	mu    sync.Mutex
	delay time.Duration
	full  bool
	// stalled makes each sync wait until the process is killed.
	stalled bool
	now     *head // the process that uses the disk now
	// turned is closed when delay changes. It is nil if nothing waits for that.
	turned chan struct{}
	// synced has how many bytes of each file of the log are on the disk, by the name of the file.
	synced map[string]int64
}

// head is a process that uses a plate.
type head struct {
	plate *plate
	gone  chan struct{} // closed when the process was killed
}

var _ faults.Disk = (*head)(nil)

// spin gives the disk to a new process.
func (p *plate) spin() faults.Disk {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.now = &head{p, make(chan struct{})}
	return p.now
}

// pull takes the disk from a process that is killed, which then writes nothing more.
func (p *plate) pull() {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.now.gone)
	p.stalled = false
}

// wait returns how much longer an operation takes that has started at a time. The channel is closed
// when that changes.
func (p *plate) wait(began time.Time) (time.Duration, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.turned == nil {
		p.turned = make(chan struct{})
	}
	return p.delay - time.Since(began), p.turned
}

// turn waits as long as an operation takes, and returns whether the disk is full.
func (h *head) turn() (full bool, err error) {
	began := time.Now()
	for wait, turned := h.plate.wait(began); wait > 0; wait, turned = h.plate.wait(began) {
		t := time.NewTimer(wait)
		select {
		case <-t.C:
		case <-turned:
		case <-h.gone:
			return false, syscall.EIO
		}
		t.Stop()
	}
	select {
	case <-h.gone:
		return false, syscall.EIO
	default:
	}
	h.plate.mu.Lock()
	defer h.plate.mu.Unlock()
	return h.plate.full, nil
}

// Write implements faults.Disk.
func (h *head) Write(size int) (room int, err error) {
	full, err := h.turn()
	switch {
	case err != nil:
		return 0, err
	case full:
		return size / 2, syscall.ENOSPC
	}
	return size, nil
}

// Sync implements faults.Disk.
func (h *head) Sync() error {
	h.plate.mu.Lock()
	stalled := h.plate.stalled
	h.plate.mu.Unlock()
	if stalled {
		<-h.gone
	}
	_, err := h.turn()
	return err
}
