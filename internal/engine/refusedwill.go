package engine

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/fsm"
)

// A client whose CONNECT is refused has no will [MQTT-3.1.2-7]. But the claim of the ClientID gives
// the will to the cluster, and other nodes publish it if they give this node up. So the CONNACK
// that refuses is sent only when the will is certainly void. Otherwise the node closes the
// connection without a CONNACK, as section 3.1.4 allows. The client then sees the same as if the
// node had accepted the CONNECT and had been lost.

var errWillInDoubt = errors.New("no CONNACK is sent, because other nodes may publish the will")

// withWillInDoubt marks the error of a CONNECT that must not be answered.
func withWillInDoubt(err error) error { return fmt.Errorf("%w; %w", err, errWillInDoubt) }

// proposeClaim proposes a claim. For one with a will, it waits a second longer than ctx. If the
// claim is applied later still, proposeClaim makes its will void.
func (n *clusterNode) proposeClaim(ctx context.Context, claim *fsm.Claim) (any, error) {
	if claim.Will == nil {
		return n.c.Propose(ctx, claim.Command())
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	var decided atomic.Bool // by whichever comes first, the result or the end of the wait
	done := make(chan outcome, 1)
	n.c.ProposeAsync(claim.Command(), func(result any, err error) {
		if err != nil && !errors.Is(err, ErrCommandTooLarge) {
			err = withWillInDoubt(err)
		}
		if !decided.Swap(true) {
			done <- outcome{result, err}
		} else if c, ok := result.(fsm.Claimed); ok {
			n.willDone(claim.ClientID, c.Epoch)
		}
	})
	select {
	case o := <-done:
		return o.result, o.err
	case <-ctx.Done():
	}
	select { // with the result, the client can be told why it is refused
	case o := <-done:
		return o.result, o.err
	case <-time.After(time.Second):
	}
	if !decided.Swap(true) {
		return nil, withWillInDoubt(ctx.Err())
	}
	o := <-done
	return o.result, o.err
}

// voidRefused makes the will of a refused CONNECT void. It waits up to a second, and reports
// whether no node has published the will or will do so. removed is the result of nodeRemoved from
// before the claim.
func (n *clusterNode) voidRefused(w *will, removed func() bool) bool {
	awaitVoid(n.willDone(w.clientID(), w.epoch))
	return n.state.IsWillOver(w.clientID(), w.epoch) && !removed()
}
