package peer

import (
	"context"
	"errors"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
	"github.com/shoalmq/shoal/internal/progress"
)

// maxHeldMillis is the longest time in milliseconds for which one node can ask another to delay
// publishers.
const maxHeldMillis = 60_000

// inbound is the receiving end of a node's link. It outlives streams and NodeDown, so that a node
// that was declared lost by mistake continues the same sequence.
type inbound struct {
	turn chan struct{} // capacity 1: held by the stream that passes on batches

	mu      sync.Mutex
	replace chan struct{} // closed to end the newest stream
	epoch   *epoch
	// previous is the last epoch of another process with the node's name. A process that was replaced
	// may be back, and both then connect in turns. Without before, each turn would begin an epoch,
	// and batches that wait for acceptance would be received again.
	previous *epoch
}

// epoch is one sequence of batches. It records which batches were received, and which were accepted
// or refused.
type epoch struct {
	boot, link uint64
	wake       chan struct{} // capacity 1: there is something to acknowledge

	mu      sync.Mutex
	batches progress.Progress // a batch finishes when it was accepted or refused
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
	m.wg.Go(func() { defer close(acks); st.epoch.sendAcks(ctx, s, st.number, h.AnyOrder) })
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

// enter finds or begins the sequence in a Hello, and ends the node's previous stream.
func (in *inbound) enter(h *peerpb.Hello) (stream, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	e, before := in.epoch, in.previous
	if e != nil && e.boot != h.Boot {
		e, before = before, e
	}
	if e != nil && e.boot == h.Boot && h.Link < e.link {
		return stream{}, status.Error(codes.Aborted, "a later link has begun")
	}
	if h.First == 0 {
		return stream{}, status.Error(codes.InvalidArgument, "sequence numbers begin at 1")
	}
	if e == nil || e.boot != h.Boot || e.link != h.Link {
		e = &epoch{
			boot: h.Boot, link: h.Link, wake: make(chan struct{}, 1),
			batches: progress.After(h.First - 1),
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

func (e *epoch) notify() {
	select {
	case e.wake <- struct{}{}:
	default:
	}
}
