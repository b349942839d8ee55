package engine

import (
	"strings"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/metrics"
	"github.com/shoalmq/shoal/internal/broker/health"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/packets"
)

// A single broker stores a QoS 2 message in one commit with the packet identifier of its publisher.
// A store with shards may keep only a part of that commit in a crash, and the message would be lost
// or come twice. So the broker refuses such a message. The nodes of a cluster need no such commit.

var errQoS2OnShards = &errs.Error{
	ReasonCode: packets.ImplementationSpecificError,
	Reason:     "the server's store cannot take QoS 2 from a persistent session; publish with QoS 1",
}

// isSingleOnShards reports whether the broker has no cluster, and a store with shards.
func (b *Broker) isSingleOnShards() bool {
	store, ok := b.cfg.Storage.(kv.ShardedStorage)
	return ok && b.cluster == nil && store.Shards() != nil
}

// spansShards reports whether a PUBLISH needs a commit that the store cannot make atomic.
func (c *Conn) spansShards(p *packets.Publish) bool {
	return p.QoS == 2 && c.b.isSingleOnShards() && c.s.checkPersistent() &&
		c.b.cfg.Durabilities.ForTopic(p.TopicName, c.durability) != ack.DurabilityMemory
}

// refuseForShards answers a PUBLISH for which spansShards is true.
func (c *Conn) refuseForShards(batch *Batch, p *packets.Publish) *connEnd {
	c.b.drops.RefuseFor(health.Cause{Limit: health.Shards}, metrics.DroppedEvent{
		ClientID: c.clientID, TopicName: strings.Clone(p.TopicName), QoS: p.QoS,
		Reason: metrics.DropOverLimit,
	})
	if c.version < packets.V5 {
		return c.protocolEnd(errQoS2OnShards)
	}
	// Waiting does not lift this limit, so the answer is final.
	r := refusal{code: errQoS2OnShards.ReasonCode, reason: errQoS2OnShards.Reason}
	return c.answerRefused(batch, p, &r)
}
