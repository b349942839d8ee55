package peer

import (
	"cmp"
	"slices"

	"github.com/shoalmq/shoal/cluster/internal/peer/peerpb"
)

// refusals has the refused batches of an epoch, in the order of their numbers. An acknowledgement
// is lost if its stream breaks, and the next one would make the sender believe that the batches
// were accepted. So a refusal is kept, and sent again on the next stream, until the sender must
// have heard of it: when it says so, or when it has sent more than may be in flight.
type refusals struct {
	received uint64 // size of all batches so far, in bytes
	list     []refusal
	unsent   []refusal // those of which the present stream has not told the sender, in no order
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
	if r.list = r.list[n:]; len(r.list) == 0 {
		r.list = nil
	}
}

// resendAll makes tell return all refusals again, on a new stream.
func (r *refusals) resendAll() { r.unsent = slices.Clone(r.list) }

// takeUnsent returns the refusals up to a batch of which the stream has not told the sender yet.
func (r *refusals) takeUnsent(through uint64) (out []*peerpb.Refusal) {
	r.unsent = slices.DeleteFunc(r.unsent, func(f refusal) bool {
		if f.seq <= through {
			out = append(out, &peerpb.Refusal{Sequence: f.seq, Reason: f.reason})
		}
		return f.seq <= through
	})
	return out
}
