package engine

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
)

// How a node learns that the keeper has written something, and takes its place if it cannot.

// awaitWritten returns when the present keeper has written the changes up to a log index. If the
// keeper cannot write to the store, and this node can, this one becomes the keeper.
func (k *mirrorWriter) awaitWritten(ctx context.Context, index uint64) error {
	for {
		now := k.n.state.Store()
		err := errNotWriter
		switch now.Keeper {
		case "":
		case k.n.name():
			err = k.awaitOwnWrites(ctx, index)
		default:
			err = k.askWriter(ctx, now.Keeper, index)
		}
		if err == nil {
			return nil
		}
		if errors.Is(err, errUnavailable) && now.Keeper != k.n.name() &&
			k.canWrite() {
			k.n.log.Warn("another node cannot write to the store; this one now writes retained messages and bans there",
				"node", k.n.name(), "other", now.Keeper)
			// This is repeated if it fails.
			_, _ = k.n.replicator.Propose(ctx, fsm.StoreCommand(fsm.StoreKeep, now.Since))
		}
		if !sleep(ctx, pollInterval) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// askWriter is awaitWritten for the keeper on another node.
func (k *mirrorWriter) askWriter(ctx context.Context, node string, index uint64) error {
	b, err := k.n.replicator.Call(ctx, node, codec.AppendUint(newRequest(callAwaitMirror), index))
	if err != nil {
		return err
	}
	r, err := record.Open(b)
	if err == nil && r.More() && r.Bool() {
		err = errUnavailable
	}
	return err
}

// serveAwait answers callAwaitMirror.
func (k *mirrorWriter) serveAwait(ctx context.Context, index uint64) ([]byte, error) {
	err := k.awaitOwnWrites(ctx, index)
	if errors.Is(err, errUnavailable) {
		return codec.AppendBool(record.New(), true), nil
	}
	return record.New(), err
}

// fails reports whether this node cannot write to the store.
func (k *mirrorWriter) fails() bool { return k.stuck.Load() || k.log.refuses() }

// awaitOwnWrites returns when this node, as the keeper, has written the changes up to a log index.
func (k *mirrorWriter) awaitOwnWrites(ctx context.Context, index uint64) error {
	for {
		k.mu.Lock()
		fence, enough := k.fence, k.ready && k.index >= index
		k.mu.Unlock()
		if fence == (Fence{}) {
			return errNotWriter
		}
		if enough {
			err := k.flush(ctx, fence)
			if err != nil && k.fails() {
				err = errUnavailable
			}
			return err
		}
		if k.fails() {
			return errUnavailable
		}
		if !sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

// flush returns when all changes so far are written. It fails if this node is no longer the
// keeper.
func (k *mirrorWriter) flush(ctx context.Context, fence Fence) error {
	if err := k.log.flush(ctx); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	// turn may not have been called yet for the next keeper
	if k.fence != fence || k.n.state.Store().Since != fence.Step {
		return errNotWriter
	}
	return nil
}

// await calls then, on another goroutine, when the keeper has written the changes up to a log
// index.
func (k *mirrorWriter) await(index uint64, then func(error)) { k.waits.add(indexWaiter{index, then}) }

// runWaits asks the keeper, once for all who wait.
func (k *mirrorWriter) runWaits() {
	for k.waits.wait(k.n.context) {
		k.finish(nil)
	}
	k.finish(ErrClosed)
}

func (k *mirrorWriter) finish(err error) {
	waits := k.waits.take()
	if len(waits) == 0 {
		return
	}
	if err == nil {
		index := uint64(0)
		for _, w := range waits {
			index = max(index, w.index)
		}
		ctx, cancel := context.WithTimeout(k.n.context, waitTimeout)
		err = k.awaitWritten(ctx, index)
		cancel()
	}
	for _, w := range waits {
		w.then(err)
	}
}
