package engine

import (
	"context"
	"time"

	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/packets"
)

// A QoS 2 PUBLISH may repeat one that a failed node has received. Its packet identifier alone
// decides that [MQTT-4.3.3-10], and some clients never set DUP. To treat a message as a possible
// repetition is slow. So the first such PUBLISH of a resumed session asks the nodes which
// identifiers are concerned.

// The nodes have exchangesTimeout to answer. After a failure, a connection asks again after
// exchangesPause.
const exchangesTimeout, exchangesPause = time.Second, 10 * time.Second

// earlierExchanges returns nil unless the client has resumed its session in a cluster, and
// knows that.
func (c *Conn) earlierExchanges() *dedup.EarlierExchanges {
	if c.b.cluster != nil && !c.cleanStart && c.readExtras().earlier == nil && c.s.isResumed() &&
		!c.readExtras().seemsNew {
		c.ensureExtras().earlier = new(dedup.EarlierExchanges)
	}
	return c.readExtras().earlier
}

func (s *Session) isResumed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.resumed
}

// markRepetition sets DUP in a QoS 2 PUBLISH that may belong to an earlier exchange.
func (c *Conn) markRepetition(batch *Batch, p *packets.Publish) {
	x := c.earlierExchanges()
	if x == nil {
		return
	}
	if !p.Dup && x.ShouldAsk(batch.now) {
		batch.Flush()
		ctx, cancel := context.WithTimeout(c.context(), exchangesTimeout)
		defer cancel()
		x.AskAgainAt(batch.now.Add(exchangesPause))
		if ids, err := c.b.cluster.node.OpenExchanges(ctx, c.clientID); err == nil {
			x.Learn(ids)
		}
	}
	if x.Use(p.PacketID) {
		p.Dup = true
	}
}
