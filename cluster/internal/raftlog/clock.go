package raftlog

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// clusterClock is the common time of the cluster. All nodes have the same time, except for the
// delay of messages between them. It advances steadily, also during a suspend (clock.Uptime). A
// node takes the time of its wall clock only when it starts, so later changes of that clock have no
// effect.
//
// A node starts with the time of its own wall clock, and adopts an older time from others: from the
// leader, which sends its time with each lease, and the leader from the nodes that ask for leases.
// So the common time survives the nodes that started it. A node whose wall clock is wrong has the
// right time before it serves clients.
type clusterClock struct {
	uptime *clock.Uptime
	offset atomic.Int64 // the time at which uptime has begun, in Unix nanoseconds
	synced atomic.Bool  // another node has told the time, or there is none

	mu    sync.Mutex   // held while the clock changes
	began atomic.Int64 // when this common time began, by the common time itself
}

// sameTime is the difference up to which two ages are considered to be those of the same common
// time. It is more than the time that an exchange between two nodes takes.
const sameTime = time.Second

// reading is what a clock shows.
type reading struct {
	at     int64         // Unix nanoseconds
	age    time.Duration // how long this common time has existed
	synced bool
}

// newClock returns a clock that shows wall. up has just started.
func newClock(wall time.Time, up *clock.Uptime) *clusterClock {
	c := &clusterClock{uptime: up}
	c.began.Store(wall.UnixNano())
	c.offset.Store(c.began.Load())
	return c
}

// now returns the time in Unix nanoseconds.
func (c *clusterClock) now() int64 { return c.offset.Load() + int64(c.uptime.Elapsed()) }

func (c *clusterClock) read() reading {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	return reading{now, time.Duration(now - c.began.Load()), c.synced.Load()}
}

// older reports whether a reading is of a common time that is older than that of this clock.
func (c *clusterClock) older(r reading) bool { return r.age > c.read().age+sameTime }

// adjust sets the clock to a reading of another one, unless the other time is younger. sent is an
// uptime from before the reading. The true value is only known up to the delay of the message, and
// the clock is changed no more than necessary.
func (c *clusterClock) adjust(r reading, sent time.Duration) {
	c.synced.Store(true)
	c.mu.Lock()
	defer c.mu.Unlock()
	received := c.uptime.Elapsed()
	took := received - sent
	earliest, latest := r.at-int64(received), r.at-int64(sent)
	switch age := time.Duration(c.now() - c.began.Load()); {
	case r.age+took+sameTime < age:
		return
	case r.age > age+sameTime:
		c.offset.Store(earliest + (latest-earliest)/2)
	default:
		c.offset.Store(min(max(c.offset.Load(), earliest), latest))
	}
	c.began.Store(r.at - int64(r.age))
}

// useMedian sets a clock when no node knows a common time, because all have just started. It uses
// the median of the wall clocks. ahead has the differences of the other nodes' clocks to this one.
// Of two clocks, nobody can tell which is wrong. It uses the earlier one, so that nothing expires
// too early. age is the greatest age of all these times, so that all nodes adopt this one.
func (c *clusterClock) useMedian(ahead []int64, age time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.synced.Load() {
		return
	}
	all := append(slices.Clone(ahead), 0)
	slices.Sort(all)
	median := all[(len(all)-1)/2]
	c.offset.Add(median)
	c.began.Store(min(c.began.Load()+median, c.now()-int64(age)))
	c.synced.Store(true)
}

func appendReading(b []byte, r reading) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(r.at)), uint64(r.age))
	return codec.AppendBool(b, r.synced)
}

func readReading(b []byte) (reading, error) {
	r := codec.NewReader(b)
	read := reading{int64(r.Uint()), time.Duration(r.Uint()), r.Byte() != 0}
	if r.Err() != nil {
		return reading{}, errRequest
	}
	return read, nil
}

// Now returns the common time of the cluster.
func (l *Log) Now() time.Time { return time.Unix(0, l.clock.now()) }

// TimeBegan returns when the common time has started, in its own Unix nanoseconds.
func (l *Log) TimeBegan() int64 { return l.clock.began.Load() }

// syncTime asks the other nodes for the cluster's clock, if this node is the leader and its process
// has just started. It waits as long as one of them may still have a lease. If all nodes have just
// started, it uses the median of their wall clocks.
func (l *Log) syncTime(ctx context.Context) {
	if l.clock.synced.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, l.cfg.LeaseDuration)
	defer cancel()
	var wg sync.WaitGroup
	var mu sync.Mutex
	var ahead []int64
	var age time.Duration
	for _, name := range l.timeSources() {
		wg.Go(func() {
			r, err := l.askTime(ctx, name)
			for ; err != nil && ctx.Err() == nil; r, err = l.askTime(ctx, name) {
				syncx.Sleep(ctx, reachedPause)
			}
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			ahead = append(ahead, r.at-l.clock.now())
			age = max(age, r.age)
		})
	}
	wg.Wait()
	l.clock.useMedian(ahead, age)
}

// timeSources returns the other nodes that may know the time: those that were up according to the
// replicated log, and those that gossip has found. In a new cluster no other node is up yet.
func (l *Log) timeSources() []string {
	names := l.addresses.Others(l.cfg.Self.Name)
	for _, m := range l.fsm.members() {
		if m.node.Name != l.cfg.Self.Name {
			names = append(names, m.node.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// serveTime answers a node that asks for the time. A leader that does not know the time yet says
// so.
func (l *Log) serveTime() ([]byte, error) {
	if l.term.Load() != nil && !l.clock.synced.Load() {
		return nil, errNotReady
	}
	return appendReading(nil, l.clock.read()), nil
}

// knowsTime reports whether this node knows the common time. If it does not, it asks the leader.
func (l *Log) knowsTime(ctx context.Context) bool {
	if l.clock.synced.Load() {
		return true
	}
	_, id := l.raft.LeaderWithID()
	if id == "" || string(id) == l.cfg.Self.Name { // the leader gets the time in syncTime
		return false
	}
	_, err := l.askTime(ctx, string(id))
	return err == nil
}

// askTime asks a node for its time, and adjusts the clock if that node knows the common time.
func (l *Log) askTime(ctx context.Context, node string) (r reading, err error) {
	ctx, cancel := context.WithTimeout(ctx, reachedTimeout)
	defer cancel()
	sent := l.uptime.Elapsed()
	answer, err := l.cfg.Peers.Control(ctx, node, []byte{controlVersion, opTime})
	if err != nil {
		return r, err
	}
	r, err = readReading(answer)
	if err == nil && r.synced {
		l.clock.adjust(r, sent)
	}
	return r, err
}

// adoptOlderTime adopts the time of a node that asks for a lease, if it is older.
func (l *Log) adoptOlderTime(ctx context.Context, node string, r reading) {
	if l.clock.older(r) {
		if _, err := l.askTime(ctx, node); err != nil {
			l.cfg.Logger.Debug("the cluster's time not heard", "node", node, "error", err)
		}
	}
}
