package modeltest_test

import (
	"fmt"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// This file has the clients that the broker may refuse: those that are banned, and those that try a
// node which is starting, cut off or paused.

// attempt sends a CONNECT, calls meanwhile, and reports whether the client was accepted. Otherwise it
// must get nothing but a refusal.
func (r *run) attempt(s step, node int, meanwhile func()) (accepted bool) {
	c := r.dial(s, node)
	c.mayBeRefused = true
	r.write(c, c.connect)
	if !r.model.Rights(c.client).Banned {
		r.model.Sent(c.client, c.connect)
		r.conns[c.client] = c
	}
	meanwhile()
	r.await("CONNACK", c, func() bool { return c.accepted || c.ended })
	if !c.accepted {
		delete(r.conns, c.client)
		r.model.Refused(c.client)
	}
	return c.accepted
}

// handleRefusal reports whether an event belongs to the refusal of an attempt.
func (r *run) handleRefusal(e event) bool {
	c := e.conn
	if !c.mayBeRefused || c.accepted {
		return false
	}
	ack, isAck := e.packet.(*packets.ConnAck)
	if e.err != nil || isAck && ack.ReasonCode != packets.Success {
		return true
	}
	if r.model.Rights(c.client).Banned {
		r.check(fmt.Errorf("banned client accepted: %s", c.client))
	}
	return false
}

// maxAttempts is how often a client tries a node that is coming back.
const maxAttempts = 20

// knock lets a client try the node that is offline. With the step "heal", that node comes back
// while the client keeps trying. With the step "knock" it stays away, and must refuse the client.
func (r *run) knock(s step) {
	if c := r.conns[s.Client]; c != nil {
		r.doConnected(c, step{Do: "close"})
	}
	r.waitUntil(r.model.WillsDoneAt)
	r.waitUntil(r.model.NextFaultAt)
	node := r.system.awayNode()
	if node < 0 {
		r.connect(s)
		return
	}
	if !r.model.Rights(s.Client).Banned { // the model cannot tell what a refused CONNECT does with these
		s.Clean = false
		s.Topic = ""
	}
	s.Version = max(s.Version, 4)
	if s.Do == "knock" {
		if r.system.awayFault() == "isolate" && r.attempt(s, node, func() {}) {
			r.check(fmt.Errorf("accepted without a lease: %s", s.Client))
		}
		return
	}
	heal := func() { r.check(r.system.beginHealing()) }
	if r.system.broker(node) == nil || r.system.awayFault() == "drain" {
		heal() // nothing listens before that
	}
	for range maxAttempts {
		if r.attempt(s, node, heal) || r.model.Rights(s.Client).Banned {
			r.heal()
			return
		}
		r.sleep(500 * time.Millisecond)
	}
	r.check(fmt.Errorf("not accepted: %s, by a node that has come back", s.Client))
}

// acknowledgeUnheard answers the messages on a connection to a node that is cut off. The cluster
// never learns of that, so the model does not either.
func (r *run) acknowledgeUnheard(c *conn) {
	for _, unanswered := range c.unanswered {
		if p, ok := unanswered.(*packets.Publish); ok && p.QoS == 1 && !c.ended {
			data, err := (&packets.PubAck{PacketID: p.PacketID}).Append(nil, c.connect.ProtocolVersion)
			r.check(err)
			_, _ = c.Write(data) // the node may have closed the connection
		}
	}
	c.unanswered = nil
}
