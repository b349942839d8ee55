package engine

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// DefaultDrainRate is shoal.DefaultDrainRate.
const DefaultDrainRate = 1000

// Drain closes the listeners, and then rate connections per second; 0 means the default.
func (b *Broker) Drain(ctx context.Context, rate int) error {
	if err := b.Running(); err != nil {
		return err
	}
	b.closeListeners()
	if err := b.sendAway(ctx, rate, b.hurry); err != nil {
		return err
	}
	return b.Running() // or Shutdown has taken over
}

// closeListeners stops accepting connections.
func (b *Broker) closeListeners() {
	b.mu.Lock()
	b.closing = true
	listeners := b.listeners
	b.mu.Unlock()
	for _, l := range listeners {
		_ = l.Close() // nothing is lost with a listener
	}
	for _, l := range b.cfg.Listeners { // some were never used if Start has failed
		_ = l.Close()
	}
}

// sendAway closes all connections and waits until they have ended. If there is another node for
// the clients, it closes a limited number per second. It returns early when hurry is closed.
func (b *Broker) sendAway(ctx context.Context, perSecond int, hurry <-chan struct{}) error {
	paced := false
	if n := b.cluster; n != nil {
		n.yield(ctx)
		paced = n.serverReference() != ""
	}
	conns := b.allConns()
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
			case <-c.stopped:
				continue // it ended by itself
			case <-hurry:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		c.kick(b.farewell())
	}
	for _, c := range conns { // their wills must be published before the node leaves
		select {
		case <-c.stopped:
		case <-hurry:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// farewell returns the reason for disconnecting a client when the node stops, with the Server
// Reference of another node if there is one.
func (b *Broker) farewell() kicked {
	k := kicked{code: packets.ServerShuttingDown, reason: "the server is shutting down"}
	if b.cluster != nil {
		if k.reference = b.cluster.serverReference(); k.reference != "" {
			k.code = packets.UseAnotherServer
		}
	}
	return k
}

// yield transfers the leadership of the cluster to another node.
func (n *member) yield(ctx context.Context) {
	y, ok := n.c.(Yielder)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if err := y.Yield(ctx); err != nil {
		n.log.Debug("leadership is not given up", "node", n.self.Name, "error", err)
	}
}
