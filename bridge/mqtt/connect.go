package mqtt

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/transport/client"
	"github.com/shoalmq/shoal/packets"
)

// localRecovery is how long a connection must last to end a problem of this broker. The other
// broker starts each one with the message that was refused.
const localRecovery = 3 * time.Second

// The limits of the pause between two attempts to connect. It doubles each time.
const (
	firstPause   = 250 * time.Millisecond
	longestPause = 30 * time.Second
	// longestLocalPause applies if this broker is the cause, because outgoing messages wait too.
	longestLocalPause = 5 * time.Second
)

// connect connects to the other broker again and again until ctx ends.
func (c *crossing) connect(ctx context.Context) {
	pauses := delivery.Backoff{First: firstPause, Longest: longestPause}
	c.tellLocally("0")
	told := false // the failure has been logged
	for i := 0; ctx.Err() == nil; i++ {
		address := c.b.cfg.Addresses[i%len(c.b.cfg.Addresses)]
		served := false
		began := time.Now()
		c.isAccepted = false
		stopRecovery := func() bool { return false }
		err := c.serve(ctx, address, func() {
			served = true
			recovery := time.AfterFunc(localRecovery, func() { c.problems.Clear(partLocal) })
			stopRecovery = recovery.Stop
			c.isSubscribed.Store(true)
			if c.fruitless == 0 {
				c.problems.Clear(partRemote)
			}
			c.tellRemotely()
			c.tellLocally("1")
			c.h.Logger().Info("the other broker is reachable", "address", redact.URL(address))
		})
		stopRecovery()
		c.isSubscribed.Store(false)
		hasSent, hasReceived := c.hasSent.Swap(false), c.hasReceived.Swap(false)
		for _, o := range c.uplink.disconnect() {
			c.drop(o)
		}
		// If only ctx has ended, another node has taken over, and the state is its own.
		if served && (ctx.Err() == nil || c.ctx.Err() != nil) {
			c.tellLocally("0")
		}
		if ctx.Err() != nil {
			return
		}
		if refusal, ok := errors.AsType[*delivery.InboundError](err); ok {
			c.reportLocal(refusal)
			if c.hasTaken.Swap(false) { // a full queue is being emptied
				pauses.Reset()
			}
			syncx.Sleep(ctx, min(pauses.Next(), longestLocalPause))
			continue
		}
		c.problems.Set(partRemote,
			fmt.Errorf("the other broker is unreachable: %s: %w", redact.URL(address), err))
		// Messages are sent before the SUBACK, so one may end a connection that has not served.
		if hasSent {
			c.fruitless = 0
		} else if c.isAccepted && !client.IsRefusedSubscription(err) && c.suspect(began, err) {
			pauses.Reset()
		}
		// A broker that ends each connection at once, for example at a message that it does not
		// support, gets the same growing pauses as one that is unreachable.
		if served && (hasSent || hasReceived || time.Since(began) > time.Second) {
			pauses.Reset()
		}
		if served || !told {
			c.h.Logger().Warn("the other broker is unreachable; the bridge keeps trying, and messages wait in its sessions", "address", redact.URL(address), "error", err)
		}
		told = true
		if i%len(c.b.cfg.Addresses) < len(c.b.cfg.Addresses)-1 {
			continue // try the next address
		}
		syncx.Sleep(ctx, pauses.Next())
	}
}

// reportLocal is called when a connection has ended because this broker has refused a message.
func (c *crossing) reportLocal(refusal error) {
	c.problems.Clear(partRemote)
	if c.problems.Set(partLocal, refusal) {
		c.h.Logger().Warn("messages wait in the other broker, and the bridge keeps trying", "error", refusal)
	}
}

// serve connects to one address, and serves the connection until it ends.
func (c *crossing) serve(ctx context.Context, address string, connected func()) error {
	nc, err := c.b.dial(ctx, address)
	if err != nil {
		return withTLSRemedy(c.h.Logger(), err)
	}
	cfg := &c.b.cfg
	p := &packets.Connect{
		ProtocolVersion: cfg.Version, ClientID: cfg.ClientID,
		KeepAlive: uint16(cfg.KeepAlive / time.Second), CleanStart: cfg.CleanStart || c.startsClean,
		Bridge: cfg.TryPrivate && cfg.Version < packets.V5,
	}
	if cfg.StateTopic != "" {
		p.Will = &packets.Will{TopicName: cfg.StateTopic, Payload: []byte("0"), QoS: 1, Retain: true}
	}
	if cfg.UserName != "" {
		p.UserName = packets.Some(cfg.UserName)
	}
	p.Password = cfg.Password
	if cfg.Version >= packets.V5 && !cfg.CleanStart {
		p.Properties.SessionExpiryInterval = packets.Some(uint32(min(cfg.SessionExpiry/time.Second,
			0xFFFFFFFF)))
	}
	if cfg.Version >= packets.V5 {
		p.Properties.ReceiveMaximum = packets.Some(uint16(1024))
		p.Properties.UserProperties = []packets.UserProperty{
			{Key: session.BridgeProperty, Value: c.b.marks.out},
		}
	}
	return c.remote.Run(ctx, nc, p, c.b.subscriptions(), connected)
}

// accepted is called when the other broker has accepted a connection, with which ctx ends. The
// bridge subscribes when it returns.
func (c *crossing) accepted(ctx context.Context, isSessionPresent bool) {
	cfg := &c.b.cfg
	c.recorder.update(func(r *record) {
		isExpected := r.HasSession && !c.startsClean && !cfg.CleanStart
		if isExpected && !isSessionPresent && len(cfg.Out) > 0 {
			r.Resends = true
			syncx.Notify(c.sessionLost)
		}
		r.HasSession = !cfg.CleanStart
		r.Subscribes = len(cfg.In) > 0 || r.Subscribes && isSessionPresent
	})
	c.isAccepted = true
	c.startsClean = false
	c.problems.Clear(partSubscriptions)
	c.uplink.connect(ctx)
	c.awaitBacklog(ctx)
}
