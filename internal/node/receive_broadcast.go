package node

import (
	"bytes"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/packets"
)

// The messages from another node are handled one after another. A message for a whole fleet would
// hold all later ones up for seconds, so it gets a goroutine of its own. Only the messages of its
// own publisher must stay behind it (guarantee 8). Its batch stays within Routing until it is
// delivered, so a session that moves meanwhile gets it first.

// manySubscriptions is the number of matching subscriptions from which on a message is delivered in
// the background. A delivery to so many takes about a twentieth of a second.
const manySubscriptions = 1 << 14

// maxBackground is the number of messages that may wait for their delivery in the background.
const maxBackground = 4096

// backgroundDelivery is a message from another node that is being delivered in the background.
type backgroundDelivery struct {
	publisher string
	done      chan struct{}
	// delay is how long the sender is to delay the acknowledgement. It is set before the batch is
	// complete.
	delay time.Duration
}

// backgroundQueue has these messages, which are delivered one after another.
type backgroundQueue struct {
	len    atomic.Int32
	mu     sync.Mutex
	last   *backgroundDelivery
	lastOf map[string]*backgroundDelivery // by publisher
}

// lastFrom returns the last message of a publisher that is not delivered yet, or nil.
func (q *backgroundQueue) lastFrom(publisher string) *backgroundDelivery {
	if q.len.Load() == 0 {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.lastOf[publisher]
}

// add appends a message, and returns the one before it, or nil.
func (q *backgroundQueue) add(d *backgroundDelivery) (before *backgroundDelivery) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.lastOf == nil {
		q.lastOf = make(map[string]*backgroundDelivery)
	}
	before = q.last
	q.last = d
	q.lastOf[d.publisher] = d
	q.len.Add(1)
	return before
}

// finish records that a message is delivered.
func (q *backgroundQueue) finish(d *backgroundDelivery) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.lastOf[d.publisher] == d {
		delete(q.lastOf, d.publisher)
	}
	q.len.Add(-1)
	close(d.done)
}

// mayBeOvertaken reports whether the order of a message matters only for its publisher. That is not
// so for a retained or a rerouted one, nor if a shared group or a failing store has rules for it.
func (w *nodeBatch) mayBeOvertaken() bool {
	f := &w.received
	return !f.Packet.Retain && len(f.Groups) == 0 && len(w.store.refusing) == 0 &&
		f.FailoverIndex == 0
}

// deliverInBackground starts to deliver the message in the batch if it has many recipients, or
// follows such a message of its publisher. It reports whether it has. record is its encoding. If
// the message may not pass to the background, it waits for the publisher's earlier ones.
func (n *clusterNode) deliverInBackground(batch *engine.Batch, record []byte, in *inbound) bool {
	w := nodeBatchOf(batch)
	publisher := batch.Routed().Publisher()
	earlier := n.background.lastFrom(publisher)
	if earlier == nil && !batch.HasMatches(manySubscriptions) {
		return false
	}
	if !w.mayBeOvertaken() || n.background.len.Load() >= maxBackground {
		if earlier != nil {
			<-earlier.done
		}
		return false
	}
	d := &backgroundDelivery{publisher: strings.Clone(publisher), done: make(chan struct{})}
	before := n.background.add(d)
	in.background = append(in.background, d)
	in.wait.Add()
	record = bytes.Clone(record) // the memory of the batch is reused
	n.Spawn(func() {
		if before != nil {
			<-before.done
		}
		n.deliverRecord(record, in, d)
		n.background.finish(d)
		in.wait.Finish(packets.Success)
	})
	return true
}

// deliverRecord is the goroutine of deliverInBackground.
func (n *clusterNode) deliverRecord(record []byte, in *inbound, d *backgroundDelivery) {
	batch := n.b.NewBatch()
	defer batch.Release()
	f := &nodeBatchOf(batch).received
	f.Read(codec.NewReader(record), batch.Nano())
	r := batch.Routed()
	r.BeginForwarded(f, in.id.Index, batch.Nano())
	if !n.RecordArrival(r) {
		return
	}
	n.b.RouteToSessions(batch)
	n.b.AwaitStored(r)
	n.b.WeighLag(batch)
	d.delay = r.Delay()
	if r.Overfull() {
		n.throttle(batch, r.Delay())
	}
	if r.Wait() != nil {
		in.wait.Include(r.Wait())
	}
}

// leaveRouting ends the stay of a batch within Routing, once its messages are delivered.
func (n *clusterNode) leaveRouting(entered uint32, in *inbound) {
	if len(in.background) == 0 {
		n.Routing().Leave(entered)
		return
	}
	last := in.background[len(in.background)-1] // the others end before it
	n.Spawn(func() {
		<-last.done
		n.Routing().Leave(entered)
	})
}
