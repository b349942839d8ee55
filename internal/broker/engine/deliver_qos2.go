package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/outbox"
	"github.com/shoalmq/shoal/packets"
)

// PendingPubRel is a PUBREL that waits until the journal has stored the effect of the PUBREC.
type PendingPubRel struct {
	packet []byte
	more   [][]byte // further PUBRELs, on a new connection
	ready  bool     // guarded by the connection's lock
}

// handlePubRec answers with PUBREL [MQTT-4.3.3-4]. If the session is durable, the journal must
// have stored the PUBREC before. Otherwise, after a crash, the broker would send the PUBLISH
// again, to a client that has already forgotten its identifier.
func (c *Conn) handlePubRec(batch *Batch, id uint16, code packets.ReasonCode) {
	var rel *PendingPubRel
	c.s.acknowledged(batch, func() {
		if !c.s.durable {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.s.queue.PubRec(&c.out, id, code)
			c.followingAcks(packets.TypePubRec,
				func(id uint16) { c.s.queue.PubRec(&c.out, id, packets.Success) })
			return
		}
		held := outbox.Buffer{Pool: &c.b.pool}
		c.s.queue.PubRec(&held, id, code)
		if held.Len() == 0 {
			return
		}
		rel = &PendingPubRel{packet: held.Bytes()}
		held.Reset()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.pubRels.add(rel)
	})
	if rel == nil {
		return
	}
	a := ack.NewPending(func(code packets.ReasonCode) { c.s.sendPubRel(c, rel, code) })
	c.b.journalOf(c.s.clientID).Await(a, c.durability)
	a.Finish(packets.Success)
}

// resendPubRels sends the PUBRELs again for which there was no PUBCOMP [MQTT-4.4.0-1]. If durable
// is set, it first waits for the journal, since the PUBRECs may have arrived just before the last
// connection ended.
func (c *Conn) resendPubRels(ids []uint16, durable bool) {
	if len(ids) == 0 {
		return
	}
	rel := new(PendingPubRel)
	for _, id := range ids {
		rel.more = append(rel.more, packets.AppendAck(nil, packets.TypePubRel, c.version, id,
			packets.Success))
	}
	rel.packet, rel.more = rel.more[0], rel.more[1:]
	c.mu.Lock()
	c.pubRels.add(rel)
	c.mu.Unlock()
	if durable {
		c.awaitResumed(rel)
	} else {
		c.s.sendPubRel(c, rel, packets.Success)
	}
}

// awaitResumed sends the PUBRELs of resendPubRels when the journal has stored the PUBRECs. While
// the store fails, it tries again and again, and the client is otherwise served normally.
func (c *Conn) awaitResumed(rel *PendingPubRel) {
	a := ack.NewPending(func(code packets.ReasonCode) {
		if !code.IsError() {
			c.s.sendPubRel(c, rel, code)
			return
		}
		time.AfterFunc(pubRelRetryInterval, func() {
			c.s.lock()
			current := c.s.serves(c)
			c.s.unlock()
			if current {
				c.awaitResumed(rel)
			}
		})
	})
	c.b.journalOf(c.s.clientID).Await(a, c.durability)
	a.Finish(packets.Success)
}

const pubRelRetryInterval = 100 * time.Millisecond

// sendPubRel sends a PUBREL that has waited, after those before it [MQTT-4.6.0-4], if the session
// still has this connection.
func (s *Session) sendPubRel(c *Conn, rel *PendingPubRel, code packets.ReasonCode) {
	if code.IsError() {
		// This connection would never get the PUBREL, nor those after it. The next one gets them
		// when the store works again.
		c.kick(closeReason{code: code})
		return
	}
	s.lock()
	current := s.serves(c)
	if current {
		c.mu.Lock()
		rel.ready = true
		c.releasePubRels()
		c.mu.Unlock()
	}
	s.unlock()
	if current {
		c.Flush()
		c.wakeReader()
	}
}

// releasePubRels moves PUBRELs from the queue to the outbox, up to the first one that is not ready.
// The caller holds s.mu and c.mu.
func (c *Conn) releasePubRels() {
	n := 0
	rels := c.pubRels.all()
	for ; n < len(rels) && rels[n].ready; n++ {
		c.out.Append(rels[n].packet)
		for _, packet := range rels[n].more {
			c.out.Append(packet)
		}
	}
	c.pubRels.dropFirst(n)
	if n == len(rels) && cap(rels) > 256 {
		c.pubRels.release()
	}
}
