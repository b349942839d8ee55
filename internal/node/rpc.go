package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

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

// onEach calls ask for some nodes at once, and returns their errors when all calls have returned.
func onEach(nodes []string, ask func(node string) error) (err error) {
	results := make(chan error, len(nodes))
	for _, node := range nodes {
		go func() { results <- ask(node) }()
	}
	for range nodes {
		err = errors.Join(err, <-results)
	}
	return err
}

// report sends a request to all other members, on goroutines of asking. It ignores errors, because
// the next report takes the place of one that is lost.
func (n *clusterNode) report(asking *sync.WaitGroup, name string, request []byte) {
	for _, node := range n.OtherMembers() {
		asking.Go(func() {
			ctx, cancel := context.WithTimeout(n.Context(), time.Second)
			defer cancel()
			_, _ = n.Ask(ctx, node, name, request)
		})
	}
}
