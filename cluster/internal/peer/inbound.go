package peer

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// maxHeldMillis is the longest time in milliseconds for which one node can ask another to delay
// publishers.
const maxHeldMillis = 60_000

// inbound is the receiving end of a node's link. It outlives streams and NodeDown, so that a node
// that was evicted by mistake continues the same sequence.
type inbound struct {
	turn chan struct{} // capacity 1: held by the stream that passes on batches

	mu      sync.Mutex
	replace chan struct{} // closed to end the newest stream
	epoch   *epoch
	// previous is the last epoch of another process with the node's name. A process that was
	// replaced may be back, and both then connect in turns. Without previous, each turn would start
	// an epoch, and batches that wait for acceptance would be received again.
	previous *epoch
}

// epoch is one sequence of batches. It records which batches were received, and which were accepted
// or refused.
type epoch struct {
	boot, link uint64
	wake       chan struct{} // capacity 1: there is something to acknowledge

	mu      sync.Mutex
	batches syncx.Progress // a batch finishes when it was accepted or refused
	refused refusals
	held    []*peerpb.Held
	streams uint64 // the number of streams so far, and of the newest one
}

func (m *Mesh) inboundOf(node string) *inbound {
	m.mu.Lock()
	defer m.mu.Unlock()
	in := m.inbound[node]
	if in == nil {
		in = &inbound{turn: make(chan struct{}, 1)}
		m.inbound[node] = in
	}
	return in
}

// Link implements the gRPC service. It receives one stream from a node.
func (v service) Link(s grpc.BidiStreamingServer[peerpb.Frame, peerpb.Ack]) error {
	m := v.Mesh
	f, err := s.Recv()
	if err != nil {
		return err
	}
	h := f.Hello
	agreed := uint32(m.cfg.Levels.Newest)
	if h != nil {
		agreed = min(agreed, h.Version)
	}
	switch {
	case h == nil || h.From == "":
		return status.Error(codes.InvalidArgument, "the first frame must be a hello")
	case !m.cfg.Levels.Supports(int(agreed)):
		return status.Errorf(codes.FailedPrecondition,
			"this node speaks levels %s of the link protocol, not %d", m.cfg.Levels, h.Version)
	case h.To != m.cfg.Self:
		return status.Errorf(codes.FailedPrecondition, "this is node %q, not %q", m.cfg.Self, h.To)
	}
	in := m.inboundOf(h.From)
	st, err := in.enter(h)
	if err != nil {
		return err
	}
	if err := s.Send(&peerpb.Ack{Version: agreed, Received: st.received}); err != nil {
		return err
	}
	// Acknowledgements do not wait for the turn. An earlier stream may still be in Receive, which
	// may wait until the sender has an acknowledgement that was lost with that stream.
	ctx, cancel := context.WithCancel(s.Context())
	defer cancel()
	ended := make(chan error, 1)
	acks := make(chan struct{})
	m.wg.Go(func() { defer close(acks); st.epoch.sendAcks(ctx, s, st.number) })
	m.wg.Go(func() {
		err := in.inTurn(ctx, func() error { return m.receive(s, h.From, st) })
		cancel()
		<-acks
		ended <- err
	})
	select {
	case err = <-ended:
	case <-st.replaced:
		err = status.Error(codes.Aborted, "replaced by a newer stream")
	case <-m.ctx.Done():
		err = status.Error(codes.Unavailable, "the node is shutting down")
	}
	return err
}

// inTurn calls receive when no other stream passes on batches. A stream keeps the turn until it has
// returned from Receive, even if its handler returns first.
func (in *inbound) inTurn(ctx context.Context, receive func() error) error {
	select {
	case in.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-in.turn }()
	return receive()
}

// stream is one stream of an epoch.
type stream struct {
	epoch    *epoch
	number   uint64          // see epoch.streams
	received uint64          // the last batch that earlier streams have passed on
	replaced <-chan struct{} // closed when the node has begun a newer stream
}

// enter finds or starts the sequence in a Hello, and ends the node's previous stream.
func (in *inbound) enter(h *peerpb.Hello) (stream, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	e, before := in.epoch, in.previous
	if e != nil && e.boot != h.Boot {
		e, before = before, e
	}
	if e != nil && e.boot == h.Boot && h.Link < e.link {
		return stream{}, status.Error(codes.Aborted, "a later link has started")
	}
	if h.First == 0 {
		return stream{}, status.Error(codes.InvalidArgument, "sequence numbers start at 1")
	}
	if e == nil || e.boot != h.Boot || e.link != h.Link {
		e = &epoch{
			boot: h.Boot, link: h.Link, wake: make(chan struct{}, 1),
			batches: syncx.ProgressAfter(h.First - 1),
		}
	}
	in.epoch, in.previous = e, before
	if in.replace != nil {
		close(in.replace)
	}
	in.replace = make(chan struct{})
	st := stream{epoch: e, replaced: in.replace}
	st.number, st.received = e.beginStream(h.First - 1)
	return st, nil
}

// receive passes batches to the handler until the stream ends.
func (m *Mesh) receive(s grpc.BidiStreamingServer[peerpb.Frame, peerpb.Ack], node string,
	st stream,
) error {
	e := st.epoch
	for {
		f, err := s.Recv()
		if err != nil {
			return err
		}
		for i, b := range f.Batches {
			seq := f.First + uint64(i)
			if !e.begin(st.number, seq, len(b)) {
				continue
			}
			m.cfg.Handler.Receive(node, b, func(err error) { e.finish(seq, err) })
			f.Batches[i] = nil
		}
	}
}

// begin records that a batch of some size was received on a stream. It returns false for a
// duplicate, and if there is a newer stream, on which the sender repeats the batch. There are gaps
// between batches if an earlier process of this node has finished those between.
func (e *epoch) begin(stream, seq uint64, size int) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if stream != e.streams || seq <= e.batches.Last() {
		return false
	}
	e.batches.Skip(seq - 1)
	e.batches.Begin()
	e.refused.arrived(size)
	return true
}

// finish records that a batch was accepted or refused. A second call for the same batch has no
// effect.
func (e *epoch) finish(seq uint64, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.batches.Finish(seq) {
		return
	}
	var held *shoal.HeldBack
	switch {
	case err == nil:
	case errors.As(err, &held):
		e.held = append(e.held, &peerpb.Held{Sequence: seq, Milliseconds: uint32(min(max(1, held.For.Milliseconds()), maxHeldMillis))}) //nolint:gosec // it fits
	default:
		e.refused.add(seq, err.Error())
	}
	e.notify()
}

func (e *epoch) notify() { syncx.Notify(e.wake) }

// maxPending is the largest number of batches that an acknowledgement names as not finished. Later
// batches are not acknowledged before one of these is.
const maxPending = 4096

// sendAcks tells the sender which batches are finished. Each acknowledgement says this of all
// batches, so that none of them matters if it is lost. A new stream also repeats the refusals that
// the sender may not have received on the last one.
func (e *epoch) sendAcks(ctx context.Context,
	s grpc.BidiStreamingServer[peerpb.Frame, peerpb.Ack], stream uint64,
) {
	for syncx.Await(ctx, e.wake) == nil {
		runtime.Gosched() // the next batches may be accepted meanwhile
		ack := e.ack(stream)
		if ack == nil || s.Send(ack) != nil {
			e.notify() // wakes the next stream
			return
		}
	}
}

// beginStream returns the number of a new stream, and that of the last batch that was received.
// Earlier streams send and receive nothing more. The sender has the results of the batches up to
// confirmed.
func (e *epoch) beginStream(confirmed uint64) (stream, received uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.refused.confirm(confirmed)
	e.refused.resendAll()
	e.streams++
	e.notify()
	return e.streams, e.batches.Last()
}

// ack returns the next acknowledgement for a stream, or nil if there is a newer stream: what the
// old one was told might not arrive.
func (e *epoch) ack(stream uint64) *peerpb.Ack {
	e.mu.Lock()
	defer e.mu.Unlock()
	if stream != e.streams {
		return nil
	}
	ack := &peerpb.Ack{Accepted: e.batches.Through()}
	ack.Through, ack.Pending = e.finished()
	through := max(ack.Accepted, ack.Through)
	ack.Refused = e.refused.takeUnsent(through)
	e.held = slices.DeleteFunc(e.held, func(h *peerpb.Held) bool {
		now := h.Sequence <= through
		if now {
			// This is sent only once. If it is lost, the publishers get their answers without a
			// delay.
			ack.Held = append(ack.Held, h)
		}
		return now
	})
	return ack
}

// finished returns the last batch that is finished, and the earlier ones that are not. It returns
// nothing if there are no earlier ones. The caller holds e.mu.
func (e *epoch) finished() (through uint64, pending []uint64) {
	through = e.batches.Last()
	pending = e.batches.Open()
	if len(pending) > maxPending {
		through, pending = pending[maxPending]-1, pending[:maxPending]
	}
	for len(pending) > 0 && pending[len(pending)-1] == through {
		through--
		pending = pending[:len(pending)-1]
	}
	if len(pending) == 0 {
		return 0, nil
	}
	return through, slices.Clone(pending)
}

// refusals has the refused batches of an epoch, in the order of their numbers. An acknowledgement
// is lost if its stream breaks, and the next one would make the sender believe that the batches
// were accepted. So a refusal is kept, and sent again on the next stream, until the sender must
// have received it: when it says so, or when it has sent more than may be in flight.
type refusals struct {
	received uint64 // size of all batches so far, in bytes
	list     []refusal
	unsent   []refusal // those not yet sent on the present stream, in no order
}

type refusal struct {
	seq      uint64
	received uint64 // value of refusals.received when the batch was refused
	reason   string
}

// after returns the position of the first refusal whose number is greater than seq.
func (r *refusals) after(seq uint64) int {
	at, _ := slices.BinarySearchFunc(r.list, seq+1, func(f refusal, seq uint64) int {
		return cmp.Compare(f.seq, seq)
	})
	return at
}

func (r *refusals) add(seq uint64, reason string) {
	f := refusal{seq: seq, received: r.received, reason: reason}
	r.list = slices.Insert(r.list, r.after(seq), f)
	r.unsent = append(r.unsent, f)
}

// confirm forgets the refusals up to seq, because the sender knows them.
func (r *refusals) confirm(seq uint64) { r.list = slices.Clone(r.list[r.after(seq):]) }

// arrived records that a batch of some size has arrived.
func (r *refusals) arrived(size int) {
	r.received += uint64(size)
	n := 0
	for n < len(r.list) && r.received-r.list[n].received > inFlightBytes {
		n++
	}
	// The next growth of the slice releases the front of the array.
	r.list = r.list[n:]
	if len(r.list) == 0 {
		r.list = nil
	}
}

// resendAll makes takeUnsent return all refusals again, on a new stream.
func (r *refusals) resendAll() { r.unsent = slices.Clone(r.list) }

// takeUnsent returns the refusals up to a batch that were not sent on this stream yet.
func (r *refusals) takeUnsent(through uint64) (out []*peerpb.Refusal) {
	r.unsent = slices.DeleteFunc(r.unsent, func(f refusal) bool {
		if f.seq <= through {
			out = append(out, &peerpb.Refusal{Sequence: f.seq, Reason: f.reason})
		}
		return f.seq <= through
	})
	return out
}
