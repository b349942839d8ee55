package engine

import (
	"context"
	"errors"
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/packets"
)

// Shutdown disconnects all clients, stores their sessions and leaves the cluster. If ctx ends
// first, it returns within a few seconds, and the rest follows when blocked code returns.
func (b *Broker) Shutdown(ctx context.Context) error {
	return b.control.Stop(ctx, CloseTimeout, b.closeUnstarted, func() error {
		b.listeners.Close()
		<-b.Begun()
		err := b.drain(ctx)
		if served, _ := b.listeners.Progress(); served && err == nil {
			b.log.Info("broker stopped")
		}
		return err
	})
}

// closeUnstarted closes the listeners and the storage of a broker that was never started.
func (b *Broker) closeUnstarted() error {
	for _, l := range b.cfg.Listeners {
		_ = l.Close() // nothing is lost with a listener
	}
	return b.keeper.Close()
}

// stopSoon is Shutdown for a broker that must not go on.
func (b *Broker) stopSoon(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, CloseTimeout)
	defer cancel()
	_ = b.Shutdown(ctx) // each other call returns the error too
}

// FlushJournal waits until the other nodes have the changes of this node's sessions. Without a
// leader this is not possible.
func (b *Broker) FlushJournal(ctx context.Context) {
	if !b.Serving() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, membership.LeaveTimeout)
	defer cancel()
	_ = b.journal.flush(ctx, ack.DurabilityQuorum) // unacknowledged messages may be lost
}

func (b *Broker) drain(ctx context.Context) error {
	b.stopBridges(ctx) // while everything they need still works
	if b.closeConns(ctx, b.conns.all(), 0, nil) != nil {
		b.kickAll(b.shutdownReason()) // there is no time left
	}
	b.endings.AwaitTold(ctx)
	b.clientsLeft.Store(true)
	b.finishAbsentChecks(ctx)
	b.tenants.Store(ctx)
	var err error
	if b.HasRun() {
		err = b.keeper.LeaveWhole(ctx)
	}
	b.sessions.closeLocal()
	if b.cluster != nil {
		b.cluster.node.DrainGroups(ctx)
		err = b.cluster.node.Stop(ctx)
	}
	b.retainedStore.Stop()
	b.kill()
	for _, c := range b.conns.all() {
		c.ctx.End()
	}
	done := make(chan struct{})
	go func() {
		b.stopBridges(context.WithoutCancel(ctx))
		b.wg.Await(context.WithoutCancel(ctx))
		b.listeners.ClosePoller()
		b.sessions.stopWills()
		b.wills.stop()
		b.keeper.StopWriting()
		b.drops.Finish()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
		for _, c := range b.conns.all() {
			go c.cutOff() // it may be user code, which may block
		}
		<-done
		err = errors.Join(err, ctx.Err())
	}
	return errors.Join(err, b.keeper.Close())
}

func (b *Broker) stopBridges(ctx context.Context) {
	if b.cfg.Bridges != nil {
		b.cfg.Bridges.Stop(ctx)
	}
}

// closeConns closes connections and waits until they have ended. Each connection stops
// reading, and first acknowledges what it has accepted. If there is another node for the clients,
// closeConns closes a limited number per second. It returns early when abort is closed.
func (b *Broker) closeConns(ctx context.Context, conns []*Conn, perSecond int,
	abort <-chan struct{},
) error {
	if b.cluster != nil {
		b.cluster.Yield(ctx)
	}
	paced := b.hasOtherNodes()
	rate := float64(perSecond)
	if rate == 0 {
		rate = DefaultDrainRate
	}
	began := time.Now()
	if end, ok := ctx.Deadline(); ok {
		rate = max(rate, float64(len(conns))/max(end.Sub(began)/2, time.Millisecond).Seconds())
	}
	if len(conns) > 0 {
		b.log.Info("draining", "connections", len(conns), "rate", rate)
	}
	t := time.NewTimer(0)
	defer t.Stop()
	for i, c := range conns {
		due := began.Add(time.Duration(float64(i) / rate * float64(time.Second)))
		if wait := time.Until(due); paced && wait > 0 {
			t.Reset(wait)
			select {
			case <-t.C:
			case <-c.stopped():
				continue // it ended by itself
			case <-abort:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		why := b.shutdownReason()
		why.ackTimeout = leaveAcksTimeout
		if end, ok := ctx.Deadline(); ok { // the node needs the rest of the time to leave
			why.ackTimeout = max(0, min(why.ackTimeout, time.Until(end)/4))
		}
		c.kick(why)
	}
	for _, c := range conns { // their wills must be published before the node leaves
		select {
		case <-c.stopped():
		case <-abort:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// shutdownReason returns the reason for disconnecting a client when the node stops, with the Server
// Reference of another node if there is one.
func (b *Broker) shutdownReason() closeReason {
	why := closeReason{code: packets.ServerShuttingDown, reason: "the server is shutting down"}
	if b.cluster != nil {
		why.reference = b.cluster.ServerReference()
		if why.reference != "" {
			why.code = packets.UseAnotherServer
		}
	}
	return why
}

// CloseTimeout is how long to wait until a connection that was closed has stopped, because it
// may still be routing a message.
const CloseTimeout = time.Second
