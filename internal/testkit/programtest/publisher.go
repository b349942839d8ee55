package programtest

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/transport/client"
	"github.com/shoalmq/shoal/packets"
)

// Publishers are clients with persistent sessions that publish numbered readings as fast as the
// broker takes them. When a connection ends, a client continues its session on the next port.
type Publishers struct {
	Ports   []int
	Clients int
	QoS     packets.QoS
	// Allowed, if it is set, is how many messages may be published so far.
	Allowed *atomic.Int64
	// Observe, if it is set, is called for each acknowledged message, with the time of its sending.
	Observe func(number int64, sent time.Time)

	Acknowledged atomic.Int64
}

// publisherWindow is how many unacknowledged messages a client has.
const publisherWindow = 200

// Run publishes the numbers from 1 to n as {"n":1,"value":21.5} to sensors/CLIENT/temperature. It
// returns when all are acknowledged, or ctx ends. A message that is refused is published again.
func (p *Publishers) Run(ctx context.Context, n int) {
	ctx, cancel := context.WithCancel(ctx)
	var next atomic.Int64
	var publishing, connected sync.WaitGroup
	for i := range p.Clients {
		c := client.New(client.Config{Version: packets.V5, QoS2: p.QoS == 2})
		connected.Go(func() { Stay(ctx, c, fmt.Sprint("publisher", i), p.Ports, i, nil, func() {}) })
		publishing.Go(func() { p.publish(ctx, c, i, &next, int64(n)) })
	}
	publishing.Wait()
	cancel()
	connected.Wait()
}

func (p *Publishers) publish(ctx context.Context, c *client.Client, id int, next *atomic.Int64,
	n int64,
) {
	topic := fmt.Sprintf("sensors/%d/temperature", id)
	ended := make(chan int64, publisherWindow) // the number of a refused message, or 0
	send := func(number int64) {
		payload := fmt.Appendf(nil, `{"n":%d,"value":21.5}`, number)
		sent := time.Now()
		c.Publish(&session.Message{TopicName: topic, Payload: payload, QoS: p.QoS}, p.QoS, false,
			func(why session.Why, _ packets.ReasonCode) {
				if why == session.Acknowledged {
					if p.Observe != nil {
						p.Observe(number, sent)
					}
					p.Acknowledged.Add(1)
					number = 0
				}
				ended <- number
			})
	}
	for open, more := 0, true; open > 0 || more; {
		if more && open < publisherWindow {
			number := next.Add(1)
			for p.Allowed != nil && min(number, n) > p.Allowed.Load() && syncx.Sleep(ctx, time.Millisecond) {
			}
			more = number <= n
			if more {
				open++
				send(number)
			}
			continue
		}
		select {
		case number := <-ended:
			if number == 0 {
				open--
			} else {
				send(number)
			}
		case <-ctx.Done():
			return
		}
	}
}

// Stay keeps a client with a persistent session connected until ctx ends. It tries the ports in
// turn, beginning with the one at the index first.
func Stay(ctx context.Context, c *client.Client, id string, ports []int, first int,
	subs []packets.Subscription, connected func(),
) {
	for i := first; ctx.Err() == nil; i++ {
		nc, err := new(net.Dialer).DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", ports[i%len(ports)]))
		if err == nil {
			connect := &packets.Connect{ProtocolVersion: packets.V5, ClientID: id, KeepAlive: 60}
			connect.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
			_ = c.Run(ctx, nc, connect, subs, connected) // whatever the error, it connects again
		}
		syncx.Sleep(ctx, 100*time.Millisecond)
	}
}
