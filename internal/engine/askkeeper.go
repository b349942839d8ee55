package engine

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/packets"
)

// How a node learns that the keeper has written something, and takes its place if it cannot.

// askKeeper returns when the present keeper has written the changes up to a log index. If the
// keeper cannot write to the store, and this node can, this one becomes the keeper.
func (k *keeper) askKeeper(ctx context.Context, index uint64) error {
	for {
		now := k.n.state.Store()
		err := errNotKeeper
		switch now.Keeper {
		case "":
		case k.n.name():
			err = k.written(ctx, index)
		default:
			err = k.askOther(ctx, now.Keeper, index)
		}
		if err == nil {
			return nil
		}
		if errors.Is(err, errKeeperFails) && now.Keeper != k.n.name() &&
			k.canWrite() {
			k.n.log.Warn("another node cannot write to the store; this one now writes retained messages and bans there",
				"node", k.n.name(), "other", now.Keeper)
			// This is repeated if it fails.
			_, _ = k.n.c.Propose(ctx, fsm.StoreCommand(fsm.StoreKeep, now.Since))
		}
		if !sleep(ctx, keeperLook) {
			return errors.Join(ctx.Err(), err)
		}
	}
}

// askOther is askKeeper for the keeper on another node.
func (k *keeper) askOther(ctx context.Context, node string, index uint64) error {
	b, err := k.n.c.Call(ctx, node, codec.AppendUint(request(callKept), index))
	if err != nil {
		return err
	}
	r, err := record.Open(b)
	if err == nil && r.More() && r.Bool() {
		err = errKeeperFails
	}
	return err
}

// serveKept answers callKept.
func (k *keeper) serveKept(ctx context.Context, index uint64) ([]byte, error) {
	err := k.written(ctx, index)
	if errors.Is(err, errKeeperFails) {
		return codec.AppendBool(record.New(), true), nil
	}
	return record.New(), err
}

// fails reports whether this node cannot write to the store.
func (k *keeper) fails() bool { return k.stuck.Load() || k.log.refuses() }

// written returns when this node, as the keeper, has written the changes up to a log index.
func (k *keeper) written(ctx context.Context, index uint64) error {
	for {
		k.mu.Lock()
		fence, enough := k.fence, k.ready && k.index >= index
		k.mu.Unlock()
		if fence == (Fence{}) {
			return errNotKeeper
		}
		if enough {
			err := k.flush(ctx, fence)
			if err != nil && k.fails() {
				err = errKeeperFails
			}
			return err
		}
		if k.fails() {
			return errKeeperFails
		}
		if !sleep(ctx, keeperLook) {
			return ctx.Err()
		}
	}
}

// flush returns when all changes so far are written. It fails if this node is no longer the
// keeper.
func (k *keeper) flush(ctx context.Context, fence Fence) error {
	if err := k.log.flush(ctx); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	// turn may not have been called yet for the next keeper
	if k.fence != fence || k.n.state.Store().Since != fence.Step {
		return errNotKeeper
	}
	return nil
}

// awaitWill waits until the keeper has written the will of a client that connects, which this node
// has applied. While the store fails, the client does not wait: the keeper writes the will when the
// store works again.
func (n *clusterNode) awaitWill(ctx context.Context) {
	if n.commonLog.fails() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, storePatience)
	defer cancel()
	written := make(chan struct{})
	n.keeper.await(n.keeper.reached(), func(error) { close(written) })
	select {
	case <-written:
	case <-ctx.Done():
	}
}

// awaitKept makes a retained message wait for the keeper.
func (n *clusterNode) awaitKept(a *acceptance, index uint64) {
	n.keeper.await(index, func(err error) {
		if err != nil {
			n.log.Debug("a retained message is not in the store", "node", n.name(),
				"error", err)
			a.finish(packets.ImplementationSpecificError)
			return
		}
		a.finish(packets.Success)
	})
}
