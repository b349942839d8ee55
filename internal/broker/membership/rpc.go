package membership

import (
	"context"
	"errors"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/record"
)

// Requests between nodes. Each starts with the version of the encoding and one of these.
const (
	CallOffer           byte = iota + 1 // fetch the subscriptions of a session
	CallFetch                           // fetch the whole session
	CallFlush                           // send all messages that were routed to the caller
	CallRelay                           // give a message to a member of a shared group
	CallAwaitMirror                     // wait until the mirror writer has written the changes
	CallGroupHas                        // ask whether a shared group has received a message
	CallNamedState                      // ask whether a session of the program is connected
	CallAwaitRejected                   // wait until the receiver has heard of refused messages
	CallSync                            // see routes.Rounds
	CallStoreRouted                     // store all messages that were routed to the receiver
	CallFailedSequences                 // learn of failed publish sequences
	CallNamed                           // see Member.Ask
)

// NewRequest starts a request of a kind.
func NewRequest(kind byte) []byte { return append(record.New(), kind) }

// NewAnswer starts an answer of a kind.
func NewAnswer(kind byte) []byte { return append(record.New(), kind) }

// CallRetryInterval is the time between attempts, and between two checks whether the node is still
// the session's owner.
const CallRetryInterval = 50 * time.Millisecond

// CallWhile is Call, but ends early when holds returns false: a node that failed may not answer
// for a long time.
func (m *Member) CallWhile(ctx context.Context, node string, req []byte,
	holds func() bool,
) ([]byte, error) {
	ctx, cancel := syncx.ContextWhile(ctx, holds)
	defer cancel()
	return m.replicator.Call(ctx, node, req)
}

// ResultOf waits for a result until this node stops. A command that was applied has no error.
func (m *Member) ResultOf(result <-chan error) error {
	select {
	case err := <-result:
		if errors.Is(err, errs.ErrResultUnknown) {
			return nil
		}
		return err
	case <-m.context.Done():
		return errs.ErrClosed
	}
}

// AfterBarrier calls fn, on another goroutine, when every node that serves clients has applied
// everything that this node had applied before the call.
func (m *Member) AfterBarrier(fn func(error)) { m.barriers.Add(fn) }

// runBarriers runs one barrier for all callers of AfterBarrier that wait at the same time.
func (m *Member) runBarriers() {
	for m.barriers.Wait(m.context) {
		waiting := m.barriers.Take()
		if len(waiting) == 0 {
			continue
		}
		err := m.replicator.Barrier(m.context)
		for _, fn := range waiting {
			fn(err)
		}
	}
	for _, fn := range m.barriers.Take() {
		fn(errs.ErrClosed)
	}
}
