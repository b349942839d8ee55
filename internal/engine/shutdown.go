package engine

import (
	"context"
	"errors"
	"time"
)

// Shutdown disconnects all clients, stores their sessions and leaves the cluster. If ctx ends
// first, it returns within a few seconds, and the rest follows when blocked code returns.
func (b *Broker) Shutdown(ctx context.Context) error {
	b.mu.Lock()
	switch b.state {
	case stateNew:
		b.state = stateStopped
		b.mu.Unlock()
		b.stopErr = b.closeUnstarted()
		close(b.stopped)
		return b.stopErr
	case stateDraining, stateStopped:
		b.mu.Unlock()
		return b.awaitStopped(ctx, 0)
	}
	b.state = stateDraining
	close(b.hurry)
	b.mu.Unlock()

	go func() {
		b.closeListeners()
		<-b.begun
		err := b.drain(ctx)
		b.mu.Lock()
		b.state, b.stopErr = stateStopped, err
		served := b.accepting
		b.mu.Unlock()
		if served && err == nil {
			b.log.Info("broker stopped")
		}
		close(b.stopped)
	}()
	return b.awaitStopped(ctx, cutOffTime)
}

// awaitStopped waits until the broker has stopped, but not longer than cutOff after ctx has
// ended.
func (b *Broker) awaitStopped(ctx context.Context, cutOff time.Duration) error {
	select {
	case <-b.stopped:
		return b.stopErr
	case <-ctx.Done():
	}
	timer := time.NewTimer(cutOff)
	defer timer.Stop()
	select {
	case <-b.stopped:
		return b.stopErr
	case <-timer.C:
		return ctx.Err()
	}
}

// closeUnstarted closes the listeners and the storage of a broker that was never started.
func (b *Broker) closeUnstarted() error {
	for _, l := range b.cfg.Listeners {
		_ = l.Close() // nothing is lost with a listener
	}
	if b.cfg.Storage == nil {
		return nil
	}
	return b.cfg.Storage.Close()
}

// flushJournal waits until the other nodes have the changes of this node's sessions. Without a
// leader this is not possible.
func (b *Broker) flushJournal(ctx context.Context) {
	if !b.serving() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	_ = b.journal.flush(ctx, DurabilityQuorum) // unacknowledged messages may be lost
}

// leaveTimeout bounds how long a node that stops waits for the others to have its sessions.
const leaveTimeout = 5 * time.Second

func (b *Broker) drain(ctx context.Context) error {
	b.stopBridges(ctx)                  // while everything they need still works
	if b.sendAway(ctx, 0, nil) != nil { // there is no time left
		b.kickAll(b.farewell())
	}
	b.sessions.closeLocal()
	var err error
	if b.cluster != nil {
		b.cluster.node.awaitHandedOn(ctx)
		err = b.cluster.node.stop(ctx)
	}
	b.retained.stop()
	b.kill()
	for _, c := range b.allConns() {
		c.waits.end()
	}
	done := make(chan struct{})
	go func() {
		b.stopBridges(context.WithoutCancel(ctx))
		b.wg.Wait()
		b.sessions.stopTimers()
		b.wills.stop()
		if b.journalEnd != nil {
			b.journalEnd()
			<-b.journalDone
		}
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
		for _, c := range b.allConns() {
			go func() { _ = c.nc.Close() }() // it may be code of the embedder, which may block
		}
		<-done
		err = errors.Join(err, ctx.Err())
	}
	if b.cfg.Storage != nil {
		err = errors.Join(err, b.cfg.Storage.Close())
	}
	return err
}

func (b *Broker) stopBridges(ctx context.Context) {
	if b.cfg.Bridges != nil {
		b.cfg.Bridges.Stop(ctx)
	}
}
