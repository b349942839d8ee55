package engine

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/chunks"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// Batch is the working memory for one batch of packets. It avoids allocations while messages
// are routed, and collects the connections and nodes that have got something to send.
//
// It has no lock, and belongs to one goroutine from NewBatch until Release. For the packets of a
// client, that is the reader of the connection.
type Batch struct {
	unanswered map[string]bool // see noteUnanswered

	b    *Broker
	conn *Conn // the connection that the batch came from, or nil
	now  time.Time
	nano int64
	// served: this node could accept messages at now; see serving.
	served bool

	// decoded is the client's PUBLISH. It refers to the read buffer, and the next packet overwrites
	// its lists, so the application never gets any part of it.
	decoded packets.Publish
	pub     packets.Publish // any other message that is being published; see also ownPacket
	// ownBody is the body or the payload of a packet that nothing will overwrite, or nil.
	ownBody []byte

	needsRoom bool // the batch has packets for which awaitRoom must wait
	// Flush adds these to the counters, which all processors share.
	received, delivered uint64

	routed  Routed
	matches []target // of the routed message; see match
	recent  topics.Recent[target]
	// These are for matchAll. recipients also counts those for whom the message is deferred.
	absent     chunks.Recent
	woken      []target
	recipients int

	overlap      []*Subscription
	memberMoving bool // a member is moving to another node; see DeliverShared
	// allowOverfull lets a member of a shared group take the message although its queue is full.
	allowOverfull bool
	useHeadroom   bool // it takes the message beyond its limits; see group_full.go
	metRefusing   bool // a member that refuses publishers has left the message to the others
	// dropReason is why members of a shared group did not take the message, "" if none was asked.
	dropReason  metrics.DropReason
	dropCause   limits.Cause                // the limit behind that, if many share it
	fullMembers []*Session                  // those that had no room
	locals      map[*LocalSubscription]bool // see hasMatched
	mostLocals  int
	dirty       []*Conn
	peers       []Peer    // queues to other nodes that have got messages
	ext         Extension // nil until Extend is called
	run         ackRun
	hookFlush   hookFlush
	// leaseInDoubt: this node may have lost its lease while it routed messages of conn, which
	// therefore gets no more answers.
	leaseInDoubt bool
	// idle is how long the connection has sent nothing before its present packet.
	idle time.Duration
}

// Nano returns the time of the batch, in Unix nanoseconds.
func (batch *Batch) Nano() int64 { return batch.nano }

// Routed returns the message that is being routed.
func (batch *Batch) Routed() *Routed { return &batch.routed }

// MemberMoving reports whether DeliverShared has met a member whose session is moving.
func (batch *Batch) MemberMoving() bool { return batch.memberMoving }

// DropReason returns why DeliverShared found no member with space, or "" if it asked
// none.
func (batch *Batch) DropReason() metrics.DropReason { return batch.dropReason }

// ForgetDropReason lets DropReason return "" again.
func (batch *Batch) ForgetDropReason() { batch.dropReason = "" }

// Ext returns the argument of Extend, or nil.
func (batch *Batch) Ext() Extension { return batch.ext }

// NewBatch returns working memory with the present time.
func (b *Broker) NewBatch() *Batch {
	batch, ok := b.batches.Get().(*Batch)
	if !ok {
		batch = &Batch{b: b}
	}
	batch.updateClock()
	return batch
}

// publisher returns the number of the session whose packets these are. For messages from another
// node, it returns the number of their batch, as if each batch had its own publisher. So it does
// for a bridge, which publishes its messages one by one. Otherwise it is 0.
func (batch *Batch) publisher() uint64 {
	switch {
	case batch.conn != nil:
		return batch.conn.s.number
	case batch.routed.senderIndex != 0, naming.IsReserved(batch.routed.publisher):
		return batch.routed.id.Number
	}
	return 0
}

// mayKeep reports whether a message may refer to payload instead of copying it. An interceptor may
// have replaced the payload of the packet.
func (batch *Batch) mayKeep(payload []byte) bool {
	body := batch.ownBody
	return body != nil && len(payload) > len(body)/2 &&
		&payload[len(payload)-1] == &body[len(body)-1]
}

// ownPacket returns a copy of p that refers only to memory that nothing will overwrite, so that the
// application may keep its contents. The routed message then shares the payload, unless that would
// keep much else in memory.
func (batch *Batch) ownPacket(p *packets.Publish) *packets.Publish {
	own := &batch.pub
	if batch.mayKeep(p.Payload) {
		bare := *p
		bare.Payload = nil
		*own = *bare.Clone()
		own.Payload = p.Payload
		return own
	}
	*own = *p.Clone()
	if len(own.Payload) > sizeOfPublish(own)/2 {
		batch.ownBody = own.Payload
	}
	return own
}

// updateClock updates the time.
func (batch *Batch) updateClock() {
	b := batch.b
	batch.now = time.Now()
	batch.served = false
	if at := b.clock.Source.At; at != nil { // Broker.Nano, without reading the clock again
		batch.nano = b.clock.Steady(at(batch.now))
	} else {
		batch.nano = b.Nano()
	}
}

// serving reports whether this node may accept messages. It asks once for all packets that arrived
// together. If the lease ends meanwhile, Broker.route notices it.
func (batch *Batch) serving() bool {
	batch.served = batch.served || batch.b.Serving()
	return batch.served
}

// match finds the subscribers and shared groups in Broker.index for the routed message.
func (batch *Batch) match() {
	if cl := batch.b.cluster; cl != nil && batch.routed.packet.Retain {
		cl.rounds.NeedRound()
	}
	batch.matches = batch.recent.Matches(batch.b.index, batch.routed.packet.TopicName)
	batch.recipients = len(batch.matches)
}

// hasMatched reports whether it was called for l since forgetLocals.
func (batch *Batch) hasMatched(l *LocalSubscription) bool {
	if batch.locals == nil {
		batch.locals = make(map[*LocalSubscription]bool)
	}
	before := len(batch.locals)
	batch.locals[l] = true
	batch.mostLocals = max(batch.mostLocals, len(batch.locals))
	return len(batch.locals) == before
}

// forgetLocals drops a map that is far too large, because clearing takes time for all its space.
func (batch *Batch) forgetLocals() {
	if n := len(batch.locals); n > 0 && n < batch.mostLocals/16 {
		batch.locals, batch.mostLocals = nil, 0
	} else if n > 0 {
		clear(batch.locals)
	}
}

// HasMatches reports whether at least n subscribers and shared groups on this node match the routed
// message.
func (batch *Batch) HasMatches(n int) bool {
	if batch.b.index.Len() < n {
		return false
	}
	batch.match()
	return len(batch.matches) >= n
}

// Release flushes what is left and returns the memory to the pool.
func (batch *Batch) Release() {
	batch.hookFlush.stop()
	batch.unanswered = nil
	batch.Flush()
	batch.conn = nil
	batch.needsRoom = false
	batch.leaseInDoubt = false
	batch.ownBody = nil
	batch.decoded.Payload, batch.pub.Payload = nil, nil
	batch.routed.Reset()
	batch.matches = nil
	batch.woken = nil
	batch.fullMembers = nil
	batch.recipients = 0
	batch.recent.Forget()
	batch.absent.Forget()
	if batch.ext != nil {
		batch.ext.Reset()
	}
	batch.forgetLocals()
	if cap(batch.overlap) > 4096 {
		batch.overlap = nil
	}
	batch.b.batches.Put(batch)
}

// markDirty records that c has something to write.
func (batch *Batch) markDirty(c *Conn) {
	c.mu.Lock()
	first := c.markDirty()
	c.mu.Unlock()
	if first {
		batch.dirty = append(batch.dirty, c)
	}
}

// manyWrites is the number of connections whose writes take so long that the clients of a poller
// should not wait for them.
const manyWrites = 64

// Flush sends everything that is buffered for connections and other nodes. The caller holds no
// lock.
func (batch *Batch) Flush() {
	if batch.received > 0 {
		batch.b.counters.Received.Add(batch.received)
		batch.received = 0
	}
	if batch.delivered > 0 {
		batch.b.counters.Delivered.Add(batch.delivered)
		batch.delivered = 0
	}
	batch.endRun() // before the batches leave, so that their acknowledgement completes the run
	for i, p := range batch.peers {
		p.Flush()
		batch.peers[i] = nil
	}
	batch.peers = batch.peers[:0]
	if len(batch.dirty) > manyWrites && batch.conn != nil {
		batch.conn.mayBlock()
	}
	for i, c := range batch.dirty {
		c.flushFor(batch)
		batch.dirty[i] = nil
	}
	batch.dirty = batch.dirty[:0]
}

// Peer is a queue to another node.
type Peer interface {
	// Flush sends what is buffered.
	Flush()
}

// Extension is working memory of another package. It stays with its Batch in the pool, so that
// nothing is allocated for a message.
type Extension interface {
	// Reset is called before the Batch goes back to the pool.
	Reset()
}

// Extend adds working memory of another package.
func (batch *Batch) Extend(ext Extension) { batch.ext = ext }

// FlushLater makes the next flush include a queue to another node. isNew says that the queue
// cannot have been added already, which saves the search.
func (batch *Batch) FlushLater(p Peer, isNew bool) {
	if isNew || !slices.Contains(batch.peers, p) {
		batch.peers = append(batch.peers, p)
	}
}

// AppendGroups adds the names of the shared groups on this node that match the routed message. The
// result is sorted, and has each name once. AppendGroups needs an earlier call of match.
func (batch *Batch) AppendGroups(names []string) []string {
	return appendGroups(names, batch.matches)
}

func appendGroups(names []string, targets []target) []string {
	for _, t := range targets {
		if g, ok := t.(*Group); ok {
			names = append(names, g.name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// AppendGroupsOf is Batch.AppendGroups for any topic.
func (b *Broker) AppendGroupsOf(names []string, topic string) []string {
	return appendGroups(names, b.index.AppendMatches(nil, topic))
}

// A hook may block, and must then not hold back the earlier messages of its batch. A flush before
// each call would cost a system call for each message. So a timer flushes the batch if the reader
// is in a hook, and otherwise tells the reader to flush before its next call.

// hookFlushDelay is how long hooks can hold a message back.
const hookFlushDelay = time.Millisecond

// The values of hookFlush.state.
const (
	outsideHook int32 = iota
	insideHook
	flushIsDue
)

// hookFlush is the timer of a Batch. Its function uses only state and fired.
type hookFlush struct {
	timer *time.Timer
	isSet bool
	state atomic.Int32
	fired chan struct{} // gets an element when the timer's function is done
}

// enterHook is called before a hook. The caller must not use the batch until leaveHook or Release.
func (batch *Batch) enterHook() {
	f := &batch.hookFlush
	if !f.isSet {
		if batch.isFlushed() {
			return
		}
		f.isSet = true
		f.state.Store(insideHook)
		if f.timer == nil {
			f.fired = make(chan struct{}, 1)
			f.timer = time.AfterFunc(hookFlushDelay, batch.flushDuringHook)
		} else {
			f.timer.Reset(hookFlushDelay)
		}
	} else if f.state.Swap(insideHook) == flushIsDue {
		f.stop()
		batch.Flush()
	}
}

// leaveHook takes the batch back from the timer.
func (batch *Batch) leaveHook() {
	if f := &batch.hookFlush; f.isSet && f.state.Swap(outsideHook) == flushIsDue {
		f.stop()
	}
}

func (batch *Batch) flushDuringHook() {
	f := &batch.hookFlush
	if f.state.Swap(flushIsDue) == insideHook {
		batch.Flush()
	}
	f.fired <- struct{}{}
}

// stop returns when the timer's function is done, or will not run.
func (f *hookFlush) stop() {
	if f.isSet && !f.timer.Stop() {
		<-f.fired
	}
	f.isSet = false
}

func (batch *Batch) isFlushed() bool {
	return len(batch.dirty)+len(batch.peers)+len(batch.run.ready) == 0 && batch.run.wait == nil &&
		batch.delivered == 0
}
