package engine

import (
	"context"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/packets"
)

var errDrained = &errs.Error{
	ReasonCode: packets.ServerUnavailable, Err: errs.ErrNotServing,
	Reason: "this node is drained, and accepts no connections until it is undrained or restarted",
}

// IsDrained reports whether the node accepts no connections, because of Drain or Shutdown.
func (b *Broker) IsDrained() bool { return b.listeners.Accepting() != nil }

// Ready waits until the broker serves clients, and returns an error if a client cannot connect now.
func (b *Broker) Ready(ctx context.Context) error {
	if err := b.AwaitRunning(ctx); err != nil {
		return err
	}
	if b.IsDrained() {
		return errDrained
	}
	if err := b.listeners.Failure(); err != nil {
		return err
	}
	if err := b.failedDisk(); err != nil {
		return err
	}
	if cl := b.cluster; cl != nil {
		if err := cl.AwaitReady(ctx); err != nil {
			return err
		}
	}
	// The first success is the end of an application's start, which a full broker must not fail:
	// its clients have to empty their queues.
	if b.wasReady.Swap(true) {
		return b.checkRoom()
	}
	return nil
}

// checkRoom returns the error with which a limit of the whole broker would refuse any client.
func (b *Broker) checkRoom() error {
	if b.memory.Over() {
		return limits.ErrNoMemory
	}
	return b.connLimits.CheckRoom()
}

// failedDisk returns an error while the disk of a single broker's store fails. Only such a store
// gives advice.
func (b *Broker) failedDisk() error {
	w := b.journal.KVWriter()
	if w == nil || !w.Refuses() {
		return nil
	}
	if text := w.Advice(); text != "" {
		return &errs.Error{ReasonCode: packets.ServerUnavailable, Reason: text}
	}
	return nil
}
