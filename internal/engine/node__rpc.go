package engine

import (
	"context"
	"fmt"

	"github.com/shoalmq/shoal/internal/record"
)

// Serve implements StateMachine.
func (sm *stateMachine) Serve(ctx context.Context, node string, req []byte) ([]byte, error) {
	n := (*clusterNode)(sm)
	r, err := record.Open(req)
	if err != nil {
		return nil, err
	}
	switch kind := r.Byte(); kind {
	case callOffer, callFetch:
		id, epoch, cleanStart, step := r.String(), r.Uint(), r.Bool(), r.Uint()
		stores := r.More() && r.Bool()
		if r.Err() != nil {
			return nil, r.Err()
		}
		if !n.hasJoined(n.appliedIndex()) {
			return nil, errNotJoined
		}
		if err := n.failovers.awaitReadableIndex(ctx, step); err != nil {
			return nil, err
		}
		if err := n.failovers.awaitReadable(ctx); err != nil {
			return nil, err
		}
		if n.waitsForStore(id) {
			return newAnswer(answerStoreUnavailable), nil
		}
		if kind == callOffer {
			return n.offer(ctx, id, epoch, cleanStart, stores)
		}
		return n.transfer(ctx, id, epoch, stores)
	case callRelay:
		return n.serveRelay(ctx, node, r)
	case callAwaitMirror:
		index := r.Uint()
		if r.Err() != nil {
			return nil, r.Err()
		}
		return n.mirror.serveAwait(ctx, index)
	case callGroupHas:
		return n.serveGroupHas(ctx, r)
	case callNamedState:
		id := r.String()
		return serveState(n.b, id), r.Err()
	case callAwaitRejected:
		return n.forwarder.serveAwaitRejected(ctx, node, r)
	case callSync:
		return n.rounds.serveSync(ctx, r)
	case callFailedSequences:
		return n.serveFailedSequences(r)
	case callStoreRouted:
		return n.serveStoreRouted(ctx)
	case callFlush:
		return n.forwarder.serveFlush(ctx, node, r)
	default:
		return nil, fmt.Errorf("shoal: unknown request %d", kind)
	}
}
