package engine

import (
	"context"
	"math/big"
	"slices"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// A QoS 2 PUBLISH may repeat one that a failed node has received. Its packet identifier alone
// decides that [MQTT-4.3.3-10], and some clients never set DUP. To treat a message as a possible
// repetition is slow. So the first such PUBLISH of a resumed session asks the nodes which
// identifiers are concerned.

// earlierExchanges are the QoS 2 exchanges that a client has left open on earlier connections.
type earlierExchanges struct {
	known bool
	ids   []uint16 // if they are known

	// Until then, used has a bit for each identifier that the connection has used.
	used    big.Int
	nextAsk time.Time
}

// The nodes have exchangesTimeout to answer. After a failure, a connection asks again after
// exchangesPause.
const exchangesTimeout, exchangesPause = time.Second, 10 * time.Second

// use records a PUBLISH or a PUBREL, and reports whether it may belong to an earlier exchange. The
// next message with that identifier is a new one, even if a node has not heard of the end yet.
func (x *earlierExchanges) use(id uint16) (earlier bool) {
	if !x.known {
		earlier = x.used.Bit(int(id)) == 0
		x.used.SetBit(&x.used, int(id), 1)
		return earlier
	}
	earlier = slices.Contains(x.ids, id)
	x.ids = slices.DeleteFunc(x.ids, func(open uint16) bool { return open == id })
	return earlier
}

// shouldAsk reports whether it is time to ask the nodes for the open exchanges.
func (x *earlierExchanges) shouldAsk(now time.Time) bool { return !x.known && now.After(x.nextAsk) }

// askAgainAt sets the time of the next attempt, in case that the nodes do not answer.
func (x *earlierExchanges) askAgainAt(at time.Time) { x.nextAsk = at }

// learn records the packet identifiers that the nodes have answered.
func (x *earlierExchanges) learn(ids []uint16) {
	ids = slices.DeleteFunc(ids, func(id uint16) bool { return x.used.Bit(int(id)) == 1 })
	*x = earlierExchanges{known: true, ids: ids}
}

// earlierExchanges returns nil unless the client has resumed its session in a cluster.
func (c *Conn) earlierExchanges() *earlierExchanges {
	if c.b.cluster != nil && !c.cleanStart && c.readExtras().earlier == nil && c.s.isResumed() {
		c.ensureExtras().earlier = new(earlierExchanges)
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
	if !p.Dup && x.shouldAsk(batch.now) {
		batch.Flush()
		ctx, cancel := context.WithTimeout(c.context(), exchangesTimeout)
		defer cancel()
		x.askAgainAt(batch.now.Add(exchangesPause))
		if ids, err := c.b.cluster.node.OpenExchanges(ctx, c.clientID); err == nil {
			x.learn(ids)
		}
	}
	if x.use(p.PacketID) {
		p.Dup = true
	}
}
