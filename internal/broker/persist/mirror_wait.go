package persist

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// This file lets a node wait for the mirror writer, and take over its role if it cannot write.

// AwaitWritten returns when the present mirror writer has written the changes of a Space up to a
// log index, or those of all Spaces if space is "". If the mirror writer cannot write to the store,
// and this node can, this one becomes the mirror writer.
func (w *Mirror) AwaitWritten(ctx context.Context, space string, index uint64) error {
	first := w.member.FirstIndex()
	for {
		now := w.member.State().Store()
		err := errNotWriter
		switch now.MirrorWriter {
		case "":
		case w.member.Name():
			err = w.awaitOwnWrites(ctx, space, index)
		default:
			err = w.askWriter(ctx, now.MirrorWriter, space, index)
		}
		if w.member.FirstIndex() != first {
			return membership.ErrEvicted // the next cluster may never have had the changes
		}
		if err == nil {
			return nil
		}
		if errors.Is(err, ErrUnavailable) && now.MirrorWriter != w.member.Name() &&
			!slices.ContainsFunc(spacesOf(space), func(s string) bool { return !w.CanWrite(s) }) {
			w.member.Log().Warn("another node cannot write to the store; this one now writes "+
				"retained messages and bans there",
				"node", w.member.Name(), "other", now.MirrorWriter)
			// This is repeated if it fails.
			_, _ = w.member.Replicator().Propose(ctx,
				fsm.StoreCommand(fsm.StoreTakeMirror, now.Since))
		}
		if !syncx.Sleep(ctx, pollInterval) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// askWriter is AwaitWritten for the mirror writer on another node.
func (w *Mirror) askWriter(ctx context.Context, node, space string, index uint64) error {
	req := codec.AppendUint(membership.NewRequest(membership.CallAwaitMirror), index)
	if w.shared.IsSharded() {
		req = codec.AppendString(req, space)
	}
	b, err := w.member.Replicator().Call(ctx, node, req)
	if err != nil {
		return err
	}
	r, err := record.Open(b)
	if err == nil && r.More() && r.Bool() {
		err = ErrUnavailable
	}
	return err
}

// ServeAwait answers CallAwaitMirror. The request may name a Space.
func (w *Mirror) ServeAwait(ctx context.Context, r *codec.Reader) ([]byte, error) {
	index := r.Uint()
	space := ""
	if r.More() {
		space = r.String()
	}
	if r.Err() != nil {
		return nil, r.Err()
	}
	err := w.awaitOwnWrites(ctx, space, index)
	if errors.Is(err, ErrUnavailable) {
		return codec.AppendBool(record.New(), true), nil
	}
	return record.New(), err
}

// spacesOf returns the Spaces for an argument of AwaitWritten.
func spacesOf(space string) []string {
	if space == "" {
		return spaces
	}
	return []string{space}
}

// fails reports whether this node cannot write a Space.
func (w *Mirror) fails(space string) bool {
	refuses := func(space string) bool { return w.shared.Lane(space).Refuses() }
	return w.stuck.Load() || slices.ContainsFunc(spacesOf(space), refuses)
}

// awaitOwnWrites returns when this node, as the mirror writer, has written the changes up to a log
// index.
func (w *Mirror) awaitOwnWrites(ctx context.Context, space string, index uint64) error {
	for {
		w.mu.Lock()
		fence, enough := w.fence, w.ready && w.index >= index
		w.mu.Unlock()
		if fence == (kv.Fence{}) {
			return errNotWriter
		}
		if enough {
			err := w.flush(ctx, space, fence)
			if err != nil && w.fails(space) {
				err = ErrUnavailable
			}
			return err
		}
		if w.fails(space) {
			return ErrUnavailable
		}
		if !syncx.Sleep(ctx, pollInterval) {
			return ctx.Err()
		}
	}
}

// flush returns when the changes of a Space so far are written. It fails if this node is no longer
// the mirror writer.
func (w *Mirror) flush(ctx context.Context, space string, fence kv.Fence) error {
	if err := w.awaitCommits(ctx, space); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	// CheckRole may not have been called yet for the next mirror writer.
	if w.fence != fence || w.member.State().Store().Since != fence.Step {
		return errNotWriter
	}
	return nil
}

// leaseCheckInterval is how often awaitCommits looks at the lease. An election takes less.
const leaseCheckInterval = 2 * time.Second

// awaitCommits waits for the commits of a Space. These do not count while this node has no lease
// from its leader, and a node behind a slow link can lack one for long without being evicted. So it
// then returns ErrUnavailable, and another node becomes the mirror writer.
func (w *Mirror) awaitCommits(ctx context.Context, space string) error {
	for {
		limited, cancel := context.WithTimeout(ctx, leaseCheckInterval)
		err := w.shared.Flush(limited, spacesOf(space)...)
		timedOut := limited.Err() != nil && ctx.Err() == nil
		cancel()
		if err == nil || !timedOut {
			return err
		}
		if !w.member.Replicator().Serving() {
			return ErrUnavailable
		}
	}
}

// Await calls then, on another goroutine, when the mirror writer has written the changes of a Space
// up to a log index.
func (w *Mirror) Await(space string, index uint64, then func(error)) {
	w.waits[space].Add(indexWaiter{index, then})
}

// runWaits asks the mirror writer, once for all who wait for a Space.
func (w *Mirror) runWaits(space string) {
	for w.waits[space].Wait(w.member.Context()) {
		w.finish(space, nil)
	}
	w.finish(space, errs.ErrClosed)
}

func (w *Mirror) finish(space string, err error) {
	waits := slices.DeleteFunc(w.waits[space].Take(), w.failIfOutdated)
	if len(waits) == 0 {
		return
	}
	if err == nil {
		index := uint64(0)
		for _, wt := range waits {
			index = max(index, wt.index)
		}
		ctx, cancel := context.WithTimeout(w.member.Context(), waitTimeout)
		err = w.AwaitWritten(ctx, space, index)
		cancel()
	}
	for _, wt := range waits {
		if !w.failIfOutdated(wt) {
			wt.then(err)
		}
	}
}

// failIfOutdated ends the wait for a change in the log of an earlier cluster, and reports whether
// it was one.
func (w *Mirror) failIfOutdated(wt indexWaiter) bool {
	outdated := wt.index != 0 && wt.index < w.member.FirstIndex()
	if outdated {
		wt.then(membership.ErrEvicted)
	}
	return outdated
}
