package node

import (
	"bytes"
	"strings"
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

// backgroundDelivery is a message from another node that is being delivered in the background. A
// node has one at most.
type backgroundDelivery struct {
	publisher string
	done      chan struct{}
	// delay is how long the sender is to delay the acknowledgement. It is set before the batch is
	// complete.
	delay time.Duration
}

// awaitEarlierMessage returns when no message of a publisher is being delivered in the background.
func (n *clusterNode) awaitEarlierMessage(publisher string) {
	if d := n.background.Load(); d != nil && d.publisher == publisher {
		<-d.done
	}
}

// deliverInBackground begins to deliver the message in the batch if it has many recipients, and
// reports whether it has. record is its encoding. It leaves out the messages whose order also
// matters for others than their publisher: retained ones, and those for which a shared store, a
// shared group or a failover has rules.
func (n *clusterNode) deliverInBackground(batch *engine.Batch, record []byte, in *inbound) bool {
	f := &nodeBatchOf(batch).received
	if !batch.HasMatches(manySubscriptions) || f.Packet.Retain || len(f.Groups) > 0 ||
		f.FailoverIndex != 0 || n.SharedWriter() != nil {
		return false
	}
	d := &backgroundDelivery{
		publisher: strings.Clone(batch.Routed().Publisher()), done: make(chan struct{}),
	}
	if !n.background.CompareAndSwap(nil, d) {
		return false
	}
	in.background = append(in.background, d)
	in.wait.Add()
	record = bytes.Clone(record) // the memory of the batch is reused
	n.Spawn(func() {
		n.deliverRecord(record, in, d)
		n.background.Store(nil)
		close(d.done)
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
	last := in.background[len(in.background)-1] // the others were over before it began
	n.Spawn(func() {
		<-last.done
		n.Routing().Leave(entered)
	})
}
