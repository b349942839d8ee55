package engine

import (
	"context"
	"errors"
	"time"

	"github.com/shoalmq/shoal/internal/record"
)

// Requests between nodes. Each begins with the version of the encoding and one of these.
const (
	callOffer           byte = iota + 1 // fetch the subscriptions of a session
	callFetch                           // fetch the whole session
	callFlush                           // send all messages that were routed to the caller
	callRelay                           // give a message to a member of a shared group
	callAwaitMirror                     // wait until the shared store has all retained messages and bans
	callGroupHas                        // ask whether a shared group has had a message
	callNamedState                      // ask whether a session of the program is connected
	callAwaitRejected                   // wait until the receiver has heard of refused messages
	callSync                            // see syncRounds
	callStoreRouted                     // store all messages that were routed to the receiver
	callFailedSequences                 // learn of broken series; see announceFailedSequences
)

func newRequest(kind byte) []byte { return append(record.New(), kind) }

func newAnswer(kind byte) []byte { return append(record.New(), kind) }

// callRetryInterval is the time between attempts, and between two checks whether the node is still the
// session's home.
const callRetryInterval = 50 * time.Millisecond

// callWhile is Call, but ends early when holds returns false: a node that was lost may not answer
// for a long time.
func (n *member) callWhile(ctx context.Context, node string, req []byte,
	holds func() bool,
) ([]byte, error) {
	ctx, cancel := contextWhile(ctx, holds)
	defer cancel()
	return n.replicator.Call(ctx, node, req)
}

// resultOf waits for a result until this node stops. A command that was applied has no error.
func (n *member) resultOf(result <-chan error) error {
	select {
	case err := <-result:
		if errors.Is(err, ErrResultUnknown) {
			return nil
		}
		return err
	case <-n.context.Done():
		return ErrClosed
	}
}

// afterBarrier calls fn, on another goroutine, when every node that serves clients has applied
// everything that this node had applied before the call.
func (n *member) afterBarrier(fn func(error)) { n.barriers.add(fn) }

// runBarriers runs one barrier for all callers of afterBarrier that wait at the same time.
func (n *member) runBarriers() {
	for n.barriers.wait(n.context) {
		waiting := n.barriers.take()
		if len(waiting) == 0 {
			continue
		}
		err := n.replicator.Barrier(n.context)
		for _, fn := range waiting {
			fn(err)
		}
	}
	for _, fn := range n.barriers.take() {
		fn(ErrClosed)
	}
}
