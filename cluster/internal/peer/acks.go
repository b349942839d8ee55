package peer

import (
	"context"
	"runtime"
	"slices"

	"google.golang.org/grpc"

	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
)

// maxPending is the largest number of batches that an acknowledgement names as not finished. Later
// batches are not acknowledged before one of these is.
const maxPending = 4096

// sendAcks tells the sender which batches are finished. Each acknowledgement says this of all
// batches, so that none of them matters if it is lost. A new stream also repeats the refusals that
// the sender may not have heard on the last one.
func (e *epoch) sendAcks(ctx context.Context,
	s grpc.BidiStreamingServer[peerpb.Frame, peerpb.Ack], stream uint64, anyOrder bool,
) {
	for {
		select {
		case <-e.wake:
		case <-ctx.Done():
			return
		}
		runtime.Gosched() // the next batches may be accepted meanwhile
		ack := e.ack(stream, anyOrder)
		if ack == nil || s.Send(ack) != nil {
			e.notify() // wakes the next stream
			return
		}
	}
}

// beginStream returns the number of a new stream, and that of the last batch that was received.
// Earlier streams send and receive nothing more. The sender has the results of the batches up to
// heard.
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
// old one was told might not arrive. A sender that does not support any order hears of a batch when
// all earlier ones are finished.
func (e *epoch) ack(stream uint64, anyOrder bool) *peerpb.Ack {
	e.mu.Lock()
	defer e.mu.Unlock()
	if stream != e.streams {
		return nil
	}
	ack := &peerpb.Ack{Accepted: e.batches.Through()}
	if anyOrder {
		ack.Through, ack.Pending = e.finished()
	}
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
	through, pending = e.batches.Last(), e.batches.Open()
	if len(pending) > maxPending {
		through, pending = pending[maxPending]-1, pending[:maxPending]
	}
	for len(pending) > 0 && pending[len(pending)-1] == through {
		through, pending = through-1, pending[:len(pending)-1]
	}
	if len(pending) == 0 {
		return 0, nil
	}
	return through, slices.Clone(pending)
}
