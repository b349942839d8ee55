package engine

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Messages between nodes. A message is sent once to each node that has subscribers for it, with
// the names of the shared groups for which the sender has chosen that node. The receiver matches
// the topic again. All messages that result from one batch of a client's packets go to a node in
// one Forward, and are accepted together.

// route sends the message in sc.r to the other nodes that have subscribers, and to one member of
// each matching shared group, on any node. It reports whether there were any recipients.
func (n *clusterNode) route(sc *scratch) (matched bool) {
	w, r := workOf(sc), &sc.r
	w.sends = w.sends[:0]
	var groups []string
	var held []uint64 // the log indexes whose adopted sessions match
	for _, rt := range n.matchRoutes(sc) {
		if rt.isHeld() {
			if r.qos() > 0 && !slices.Contains(held, rt.step) {
				held = append(held, rt.step)
			}
		} else if rt.Group == "" {
			w.sendTo(rt.peer)
		} else if !slices.Contains(groups, rt.Group) {
			groups = append(groups, rt.Group)
		}
	}
	groups = sc.appendGroups(groups)
	for _, name := range groups {
		if slices.Contains(r.had, name) {
			matched = true
			continue
		}
		matched = n.toGroup(sc, name) || matched
	}
	r.allowRun(held == nil && len(w.sends) == 1 && len(w.sends[0].groups) == 0)
	for i := range w.sends {
		matched = true
		w.sends[i].peer.send(sc, w.sends[i].groups)
	}
	for _, step := range held {
		matched = true
		a := r.acceptance()
		a.add()
		n.adoptions.hold(heldMessage{msg: r.message(), series: r.series, lost: step, wait: a})
	}
	return matched
}

// matchRoutes finds the routes for the message in sc.r. If a node is lost meanwhile, it begins
// again: the routes may lead to the heirs only, who would expect a message that was routed before
// the loss to come back from the lost node.
func (n *clusterNode) matchRoutes(sc *scratch) []route {
	for {
		step := n.begunStep()
		found := workOf(sc).remote.Matches(n.remote.index.Load(), sc.r.p.TopicName)
		if n.begunStep() == step {
			sc.r.routedAt(step)
			return found
		}
	}
}

// newBatch begins a batch.
func newBatch() []byte { return appendBatchHeader(nil) }

// The header of a batch has its version, its batchID and its serial.
const (
	batchSerialAt   = 17
	batchHeaderSize = batchSerialAt + 16
)

// appendBatchHeader appends the version of a batch, and room for what stampBatch and setSerial
// write.
func appendBatchHeader(b []byte) []byte {
	return append(record.Append(b), make([]byte, batchHeaderSize-1)...)
}

// stampBatch writes the ID of a batch into it. The version before it takes one byte.
func stampBatch(b []byte, id batchID) {
	binary.BigEndian.PutUint64(b[1:], id.step)
	binary.BigEndian.PutUint64(b[9:], id.number)
}

// openBatch returns the ID of a batch, and a reader of its messages.
func openBatch(b []byte) (batchID, *codec.Reader, error) {
	r, err := record.Open(b)
	if err != nil {
		return batchID{}, nil, err
	}
	id := batchID{r.Fixed64(), r.Fixed64()}
	_, _ = r.Fixed64(), r.Fixed64() // see serialOf
	return id, r, nil
}

// setSerial writes the serial of a batch into it.
func setSerial(b []byte, s serial) {
	binary.BigEndian.PutUint64(b[batchSerialAt:], s.Origin)
	binary.BigEndian.PutUint64(b[batchSerialAt+8:], s.Number)
}

// serialOf returns the serial of a batch. It is zero if the batch was never sent, or is damaged.
func serialOf(b []byte) serial {
	if len(b) < batchHeaderSize {
		return serial{}
	}
	r := codec.NewReader(b[batchSerialAt:])
	return serial{Origin: r.Fixed64(), Number: r.Fixed64()}
}

// send is a node that gets the message, and the shared groups for which it was chosen.
type send struct {
	peer   *peerQueue
	groups []string
}

const (
	forwardProperties = 1 << 3
	forwardExpires    = 1 << 4
	forwardGroups     = 1 << 5
	forwardGroupsOnly = 1 << 6 // only members of the groups get it
	forwardInherited  = 1 << 7 // only sessions that were adopted from a lost node get it
	forwardOrigin     = 1 << 8
	forwardDoubtful   = 1 << 9
	forwardHadBy      = 1 << 10 // has the ClientIDs of sessions that have already had it
	forwardSeries     = 1 << 12
	forwardBroken     = 1 << 13 // see routing.broken
	forwardMayDrop    = 1 << 14
)

// send appends the message to the next batch for the node.
func (p *peerQueue) send(sc *scratch, groups []string) {
	r := &sc.r
	qos := r.qos()
	p.mu.Lock()
	// Messages that may wait long for the receiver's store are sent in batches of their own, so
	// that other messages do not wait with them.
	if o := p.batch; o != nil && !o.suits(r) {
		p.endBatch()
		p.handUnheld()
	}
	if qos == 0 && p.outstanding > peerDropQoS0 {
		p.mu.Unlock()
		p.n.b.Drop(DroppedEvent{TopicName: strings.Clone(r.p.TopicName), Reason: DropPeerQueueFull})
		return
	}
	first := p.batch == nil
	if first {
		p.batch = &outgoing{
			buf: appendBatchHeader(p.spare.buf), waits: p.spare.waits, patient: r.groupsOnly,
			mayDrop: r.mayDrop, chosen: r.chosen,
		}
		p.spare = spareBatch{}
	}
	o := p.batch
	before := len(o.buf)
	if first {
		before = 0
	}
	o.buf = appendForward(o.buf, r, groups)
	p.count(len(o.buf) - before)
	if isAwaited(qos, r.origin) {
		sc.join(o)
		a := r.acceptance()
		a.add()
		o.waits = append(o.waits, a)
		m := o.remember(p.n, r)
		if len(groups) > 0 && qos > 0 {
			o.picks = append(o.picks, pick{
				groups: slices.Clone(groups), msg: r.message(), wait: a,
				origin: r.origin, exact: m,
			})
		}
	}
	p.mu.Unlock()
	p.n.b.metrics.forwarded.Add(1)
	sc.flushLater(p, first)
}

// isAwaited reports whether the sender needs to know when the receiver has accepted the message.
// This is so at QoS 1 and 2, and for wills at any QoS, since a will is complete only then.
func isAwaited(qos packets.QoS, o *core.Origin) bool { return qos > 0 || (o != nil && o.Will != 0) }

func appendForward(b []byte, r *routing, groups []string) []byte {
	p := &r.p.Properties
	flags := r.forwardFlags()
	has := p.PayloadFormatIndicator.Set || p.ContentType.Set || p.ResponseTopic.Set ||
		p.CorrelationData != nil || len(p.UserProperties) > 0
	if has {
		flags |= forwardProperties
	}
	if len(groups) > 0 {
		flags |= forwardGroups
	}
	b = append(codec.AppendUint(b, flags), byte(r.durability))
	if r.inherited != 0 {
		b = codec.AppendUint(codec.AppendUint(b, r.inherited), r.sent)
		b = codec.AppendUint(b, r.firstBatch)
	}
	b = codec.AppendUint(b, r.id.Origin)
	b = codec.AppendUint(b, r.id.Number)
	if r.series.Number != 0 {
		b = codec.AppendUint(b, r.series.Number)
	}
	b = codec.AppendString(b, r.p.TopicName)
	b = codec.AppendString(b, r.publisher)
	if r.expires != 0 {
		b = codec.AppendUint(b, uint64(r.expires))
	}
	if r.origin != nil {
		b = record.AppendOrigin(b, r.origin)
	}
	if has {
		b = record.AppendProperties(b, p)
	}
	if len(groups) > 0 {
		b = appendNames(b, groups)
	}
	if len(r.hadBy) > 0 {
		b = appendNames(b, r.hadBy)
	}
	return codec.AppendBytes(b, r.p.Payload)
}

// forwardFlags returns the flags that follow from r alone.
func (r *routing) forwardFlags() uint64 {
	flags := uint64(r.qos())
	if r.p.Retain {
		flags |= record.FlagRetain
	}
	if r.origin != nil {
		flags |= forwardOrigin
	}
	if r.expires != 0 {
		flags |= forwardExpires
	}
	if r.groupsOnly {
		flags |= forwardGroupsOnly
	}
	if r.mayDrop {
		flags |= forwardMayDrop
	}
	if r.inherited != 0 {
		flags |= forwardInherited
	}
	if r.doubtful {
		flags |= forwardDoubtful
	}
	if len(r.hadBy) > 0 {
		flags |= forwardHadBy
	}
	if r.series.Number != 0 {
		flags |= forwardSeries
	}
	if r.broken {
		flags |= forwardBroken
	}
	return flags
}

func appendNames(b []byte, names []string) []byte {
	b = codec.AppendUint(b, uint64(len(names)))
	for _, name := range names {
		b = codec.AppendString(b, name)
	}
	return b
}

func readNames(r *codec.Reader) (names []string) {
	for range r.Count() {
		names = append(names, r.String())
	}
	return names
}

// retain proposes a retained message. Its publisher gets the acknowledgement when every node that
// serves clients has applied it.
func (n *clusterNode) retain(r *routing) {
	m := r.message()
	cmd := record.AppendMessage(fsm.RetainCommand(), m)
	log := n.replication
	// This delays the readers of clients when the log is full; see replication.admit
	log.reserve(len(cmd))
	entered := n.rounds.beginRetain()
	if r.p.QoS == 0 {
		n.proposeAsMember(cmd, false, func(_ any, err error) {
			n.rounds.isRetained(entered)
			log.giveBack(len(cmd))
			if err != nil && !errors.Is(err, ErrResultUnknown) {
				n.b.Drop(DroppedEvent{
					ClientID: m.Publisher, TopicName: m.TopicName,
					Reason: DropNotServing,
				})
			}
		})
		return
	}
	a := r.acceptance()
	a.add()
	n.proposeAsMember(cmd, r.durability == DurabilityFsync, func(result any, err error) {
		n.rounds.isRetained(entered)
		log.giveBack(len(cmd))
		if err != nil && !errors.Is(err, ErrResultUnknown) {
			a.finish(packets.ImplementationSpecificError)
			return
		}
		n.afterBarrier(func(err error) {
			if err != nil {
				a.finish(packets.ImplementationSpecificError)
				return
			}
			if n.commonLog != nil {
				index, _ := result.(uint64)
				n.awaitKept(a, index)
				return
			}
			a.finish(packets.Success)
		})
	})
}
