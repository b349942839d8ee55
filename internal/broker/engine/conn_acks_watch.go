package engine

import (
	"cmp"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
)

const (
	// ackCheckInterval is the time between two looks at the oldest acknowledgement of each
	// connection. Looking costs the messages nothing, unlike a timer for each of them.
	ackCheckInterval = 2 * time.Second
	// slowAckChecks is after how many further looks it is logged, which is 10 to 12 s.
	slowAckChecks = 5
)

// watchAcks logs what a PUBLISH waits for if it gets no answer for long. It writes at most one line
// for each look.
func (b *Broker) watchAcks() {
	var checks map[*ackResult]int
	for syncx.Sleep(b.life, ackCheckInterval) {
		now := make(map[*ackResult]int)
		var slow []*Conn
		for _, c := range b.conns.all() {
			if p := c.oldestPendingAck(); p != nil {
				now[p] = checks[p] + 1
				if now[p] == slowAckChecks+1 {
					slow = append(slow, c)
				}
			}
		}
		checks = now
		if len(now) == 0 {
			continue
		}
		waits := b.waits()
		if len(slow) > 0 {
			b.log.Warn("a PUBLISH has got no answer for over 10 s", "client_id", slow[0].clientID,
				"clients", len(slow), "waits_for", waits)
		}
	}
}

// oldestPendingAck returns the result that the next acknowledgement waits for, or nil.
func (c *Conn) oldestPendingAck() *ackResult {
	c.mu.Lock()
	defer c.mu.Unlock()
	if waiting := c.acks.waiting(); len(waiting) > 0 {
		return waiting[0].Pending
	}
	return nil
}

// waits describes what delays acknowledgements on this node.
func (b *Broker) waits() string {
	var list []string
	rest := "the store"
	if b.cluster != nil {
		list = b.cluster.node.Waits()
		rest = "the replicated log, the store, or a session that moves"
	}
	if b.heldBack.Held() > 0 {
		list = append(list, "subscribers whose queues are full (Limits.WhenFull, limits.when-full)")
	}
	return cmp.Or(strings.Join(list, "; "), rest)
}
