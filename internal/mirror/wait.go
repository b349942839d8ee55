package mirror

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/membership"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/syncx"
)

// How a node learns that the keeper has written something, and takes its place if it cannot.

// AwaitWritten returns when the present keeper has written the changes up to a log index. If the
// keeper cannot write to the store, and this node can, this one becomes the keeper.
func (k *Writer) AwaitWritten(ctx context.Context, index uint64) error {
	for {
		now := k.n.State().Store()
		err := errNotWriter
		switch now.MirrorWriter {
		case "":
		case k.n.Name():
			err = k.awaitOwnWrites(ctx, index)
		default:
			err = k.askWriter(ctx, now.MirrorWriter, index)
		}
		if err == nil {
			return nil
		}
		if errors.Is(err, ErrUnavailable) && now.MirrorWriter != k.n.Name() &&
			k.CanWrite() {
			k.n.Log().Warn("another node cannot write to the store; this one now writes retained messages and bans there",
				"node", k.n.Name(), "other", now.MirrorWriter)
			// This is repeated if it fails.
			_, _ = k.n.Replicator().Propose(ctx, fsm.StoreCommand(fsm.StoreTakeMirror, now.Since))
		}
		if !syncx.Sleep(ctx, pollInterval) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// askWriter is AwaitWritten for the keeper on another node.
func (k *Writer) askWriter(ctx context.Context, node string, index uint64) error {
	b, err := k.n.Replicator().Call(ctx, node, codec.AppendUint(membership.NewRequest(membership.CallAwaitMirror), index))
	if err != nil {
		return err
	}
	r, err := record.Open(b)
	if err == nil && r.More() && r.Bool() {
		err = ErrUnavailable
	}
	return err
}

// ServeAwait answers CallAwaitMirror.
func (k *Writer) ServeAwait(ctx context.Context, index uint64) ([]byte, error) {
	err := k.awaitOwnWrites(ctx, index)
	if errors.Is(err, ErrUnavailable) {
		return codec.AppendBool(record.New(), true), nil
	}
	return record.New(), err
}

// fails reports whether this node cannot write to the store.
func (k *Writer) fails() bool { return k.stuck.Load() || k.log.Refuses() }

// awaitOwnWrites returns when this node, as the keeper, has written the changes up to a log index.
func (k *Writer) awaitOwnWrites(ctx context.Context, index uint64) error {
	for {
		k.mu.Lock()
		fence, enough := k.fence, k.ready && k.index >= index
		k.mu.Unlock()
		if fence == (kv.Fence{}) {
			return errNotWriter
		}
		if enough {
			err := k.flush(ctx, fence)
			if err != nil && k.fails() {
				err = ErrUnavailable
			}
			return err
		}
		if k.fails() {
			return ErrUnavailable
		}
		if !syncx.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

// flush returns when all changes so far are written. It fails if this node is no longer the
// keeper.
func (k *Writer) flush(ctx context.Context, fence kv.Fence) error {
	if err := k.log.Flush(ctx); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	// turn may not have been called yet for the next keeper
	if k.fence != fence || k.n.State().Store().Since != fence.Step {
		return errNotWriter
	}
	return nil
}

// Await calls then, on another goroutine, when the keeper has written the changes up to a log
// index.
func (k *Writer) Await(index uint64, then func(error)) { k.waits.Add(indexWaiter{index, then}) }

// runWaits asks the keeper, once for all who wait.
func (k *Writer) runWaits() {
	for k.waits.Wait(k.n.Context()) {
		k.finish(nil)
	}
	k.finish(errs.ErrClosed)
}

func (k *Writer) finish(err error) {
	waits := k.waits.Take()
	if len(waits) == 0 {
		return
	}
	if err == nil {
		index := uint64(0)
		for _, w := range waits {
			index = max(index, w.index)
		}
		ctx, cancel := context.WithTimeout(k.n.Context(), waitTimeout)
		err = k.AwaitWritten(ctx, index)
		cancel()
	}
	for _, w := range waits {
		w.then(err)
	}
}
