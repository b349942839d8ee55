package engine

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// becomeRunning lets the program use the broker, unless Shutdown has begun.
func (b *Broker) becomeRunning() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.state == stateStarting {
		b.state = stateRunning
		b.hasRun.Store(true)
	}
}

// HasRun reports whether the broker runs, or has run.
func (b *Broker) HasRun() bool { return b.hasRun.Load() }

// Running returns nil from the end of Start until Shutdown, and otherwise ErrNotStarted or
// ErrClosed.
func (b *Broker) Running() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.state.check()
}

func (s brokerState) check() error {
	switch s {
	case stateNew, stateStarting:
		return errs.ErrNotStarted
	case stateRunning:
		return nil
	}
	return errs.ErrClosed
}

// startPatience is how long a call waits for a Start that another goroutine is about to make.
const startPatience = time.Second

// awaitStartCall returns the state when Start has been called, or after startPatience.
func (b *Broker) awaitStartCall(ctx context.Context) brokerState {
	if state := b.currentState(); state != stateNew {
		return state
	}
	timer := time.NewTimer(startPatience)
	defer timer.Stop()
	select {
	case <-b.begun:
	case <-b.stopped:
	case <-timer.C:
	case <-ctx.Done():
	}
	return b.currentState()
}

func (b *Broker) currentState() brokerState {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.state
}

// AwaitRunning is Running, but waits for a Start that is under way or comes in a moment. Each call
// of the program that needs the stored state or the cluster begins with it.
func (b *Broker) AwaitRunning(ctx context.Context) error {
	if state := b.awaitStartCall(ctx); state != stateStarting {
		return state.check()
	}
	select {
	case <-b.begun:
		return b.Running()
	case <-ctx.Done():
		return &errs.Error{
			ReasonCode: packets.ServerUnavailable, Reason: "the broker is starting",
			Err: errors.Join(errs.ErrNotStarted, ctx.Err()),
		}
	}
}

var errDrained = &errs.Error{
	ReasonCode: packets.ServerUnavailable, Err: errs.ErrNotServing,
	Reason: "this node is drained, and accepts no connections until it is undrained or restarted",
}

// IsDrained reports whether the node accepts no connections, because of Drain or Shutdown.
func (b *Broker) IsDrained() bool { return b.checkAccepting() != nil }

// Ready waits until the broker serves clients, and returns an error if a client cannot connect now.
func (b *Broker) Ready(ctx context.Context) error {
	if err := b.AwaitRunning(ctx); err != nil {
		return err
	}
	if b.IsDrained() {
		return errDrained
	}
	if err := b.failedListener(); err != nil {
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
	// The first success is the end of a program's start, which a full broker must not fail: its
	// clients have to empty their queues.
	if b.wasReady.Swap(true) {
		return b.checkRoom()
	}
	return nil
}

// checkRoom returns the error with which a limit of the whole broker would refuse any client.
func (b *Broker) checkRoom() error {
	if b.memory.Over() {
		return errNoMemory
	}
	return b.connLimits.CheckRoom()
}

// whyRefusing returns why a broker that serves its clients accepts no further ones, or nil.
func (b *Broker) whyRefusing() error {
	return cmp.Or(b.failedListener(), b.failedDisk(), b.checkRoom())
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
