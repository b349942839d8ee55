package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/record"
)

// Serve implements StateMachine.
func (sm *stateMachine) Serve(ctx context.Context, node string, req []byte) ([]byte, error) {
	n := (*clusterNode)(sm)
	r, err := record.Open(req)
	if err != nil {
		return nil, err
	}
	switch kind := r.Byte(); kind {
	case membership.CallOffer, membership.CallFetch:
		id := r.String()
		epoch := r.Uint()
		cleanStart := r.Bool()
		index := r.Uint()
		stores := r.More() && r.Bool()
		if r.Err() != nil {
			return nil, r.Err()
		}
		if !n.HasJoined(n.AppliedIndex()) {
			return nil, membership.ErrNotJoined
		}
		if err := n.failovers.awaitReadableIndex(ctx, index); err != nil {
			return nil, err
		}
		if err := n.awaitRestored(ctx, id); errors.Is(err, engine.ErrStoreUnavailable) {
			return membership.NewAnswer(engine.AnswerStoreUnavailable), nil
		} else if err != nil {
			return nil, err
		}
		if kind == membership.CallOffer {
			return n.offer(ctx, id, epoch, cleanStart, stores)
		}
		return n.transfer(ctx, id, epoch, stores)
	case membership.CallRelay:
		return n.serveRelay(ctx, node, r)
	case membership.CallAwaitMirror:
		return n.Mirror().ServeAwait(ctx, r)
	case membership.CallGroupHas:
		return n.serveGroupHas(ctx, r)
	case membership.CallNamedState:
		id := r.String()
		return inproc.ServeState(n.b, id), r.Err()
	case membership.CallAwaitRejected:
		return n.Forwarder.ServeAwaitRejected(ctx, node, r)
	case membership.CallSync:
		return n.Rounds().ServeSync(ctx, r)
	case membership.CallFailedSequences:
		return n.serveFailedSequences(r)
	case membership.CallStoreRouted:
		return n.serveStoreRouted(ctx, r)
	case membership.CallFlush:
		return n.Forwarder.ServeFlush(ctx, node, r)
	case membership.CallNamed:
		return n.ServeNamed(ctx, node, r)
	default:
		return nil, fmt.Errorf("shoal: unknown request %d", kind)
	}
}
