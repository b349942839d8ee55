package modeltest_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/tests/modeltest"
	"github.com/shoalmq/shoal/packets"
)

// This file has the messages that a full queue may refuse, and those for one client.

// protectedIn returns the names of the queues that refuse, as the model knows them.
func protectedIn(setUp step) []string {
	if !setUp.Protect {
		return nil
	}
	return []string{"client:a", "client:e", "group:x", "client:x:a", "group:x:x"}
}

// reportTime is how long the other nodes may take to learn that a queue is full, or has space.
const reportTime = 250 * time.Millisecond

// offer is ask for a new PUBLISH, and reports whether it was accepted. The model learns of the
// message only after its answer, so it never has to take one back. s says how the client waits.
func (r *run) offer(c *conn, p *packets.Publish, s step) (accepted bool) {
	if !r.options.MayRefuse() || p.QoS == 0 {
		r.ask(c, p)
		return true
	}
	r.write(c, p)
	answer, refused := r.takeRefusal(c)
	tenant, _ := r.options.TenantOf(c.client)
	if refused {
		r.log(time.Now(), "%s is refused", c.client)
	}
	r.check(r.model.CheckAnswer(c.client, tenant, p, refused))
	takesCodes := r.codes && c.isV5()
	switch {
	case !refused:
		r.model.Sent(c.client, p)
	case answer != nil && !takesCodes:
		r.check(errors.New("final answer: the client may not repeat this message [MQTT-4.4.0-2]"))
	case answer != nil:
		return false
	case takesCodes && (p.QoS < 2 || !r.options.Cluster):
		r.check(errors.New("missing reason code: no other node can have delivered the message"))
	case !s.Waits || p.Properties.MessageExpiryInterval.Set || !r.holdOn(c, p, s):
		r.giveUp(c)
		r.model.Closed(c.client)
		_ = c.Close() // it is in memory
		return false
	case c.hasExcess:
		r.awaitEnd(c)
		r.returnOrLeave(c, s)
		return true
	}
	r.await("answer", c, func() bool { return !r.model.AwaitsAnswer(c.client) })
	return true
}

// heldMessage is a message that waits in the broker, and that the model has not.
type heldMessage struct {
	publisher string
	node      int
	released  func() // gives it to the model
}

func (r *run) isWaiting(node int) bool { return r.system.broker(node).Metrics().WaitingPublishers > 0 }

// noteRelease gives the model the held message as soon as the broker has released it, and so before
// any packet that this causes.
func (r *run) noteRelease() {
	if h := r.held; h != nil && !r.isWaiting(h.node) {
		r.held = nil
		r.model.Advance(time.Now())
		r.log(time.Now(), "the message of %s is released", h.publisher)
		h.released()
	}
}

// holdOn keeps the connection of a held message, and sends the message again on it. It reports
// whether the broker has released the message, which it must unless a queue is still full.
func (r *run) holdOn(c *conn, p *packets.Publish, s step) (isReleased bool) {
	began := time.Now()
	r.held = &heldMessage{c.client, c.node, func() {
		if c.hasExcess && time.Since(began) <= time.Second { // the broker waits so long before it discards
			r.check(modeltest.ErrUnknowable)
		}
		r.model.Sent(c.client, p)
		c.manual = c.manual || c.hasExcess // the broker reads nothing more
	}}
	again := *p
	again.Dup = true
	r.write(c, &again)
	if s.Excess && r.holdsOne && p.QoS == 1 && !r.model.HasDelayedWillWithin(time.Minute) {
		r.write(c, &packets.Publish{TopicName: "excess", QoS: 1, PacketID: requestID})
		c.hasExcess = true
	}
	r.send(c, &packets.PingReq{})
	r.await("PINGRESP", c, func() bool { return c.hasPingResp || c.givenUp })
	c.hasPingResp = false
	if r.waitForSpace() {
		return true
	}
	tenant, _ := r.options.TenantOf(c.client)
	r.check(r.model.CheckAnswer(c.client, tenant, p, true))
	return false
}

// waitForSpace lets the clients acknowledge what they have, and reports whether the broker has then
// released the held message.
func (r *run) waitForSpace() (isReleased bool) {
	r.settle()
	for _, client := range slices.Sorted(maps.Keys(r.conns)) {
		c := r.conns[client]
		for ; r.held != nil && c != nil && len(c.unanswered) > 0; r.settle() {
			r.acknowledge(c, false)
		}
	}
	r.sleep(reportTime)
	r.settle()
	isReleased = r.held == nil
	r.held = nil
	return isReleased
}

// returnOrLeave follows the end of a connection whose excess the broker has discarded.
func (r *run) returnOrLeave(c *conn, s step) {
	if s.Back {
		r.connect(step{Client: c.client, Node: s.Node, Clean: c.connect.CleanStart, Expiry: longExpiry})
	}
	r.waitUntil(func() time.Time { return r.graceEnds })
}

// publishInLine publishes a message of the application, which may wait like one of a client. It
// reports whether the model has the message already.
func (r *run) publishInLine(node int, m shoal.Message, published func()) (isKnown bool, _ error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Hour)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- r.system.broker(node).Publish(ctx, m) }()
	synctest.Wait()
	if !r.isWaiting(node) {
		return false, <-result
	}
	r.held = &heldMessage{"the program", node, published}
	if isKnown = r.waitForSpace(); !isKnown {
		cancel()
	}
	return isKnown, <-result
}

// takeRefusal waits until a PUBLISH is answered or held. It takes an answer with a refusal out of
// the inbox, and returns it.
func (r *run) takeRefusal(c *conn) (answer packets.Packet, refused bool) {
	timer := time.NewTimer(patience)
	defer timer.Stop()
	for {
		synctest.Wait()
		if answer, isRefusal := r.inbox.takeAnswer(c); answer != nil {
			return answer, isRefusal
		}
		if r.isWaiting(c.node) {
			return nil, true
		}
		select {
		case <-r.inbox.arrived:
		case <-timer.C:
			return nil, false
		}
	}
}

// takeAnswer returns the first PUBACK or PUBREC of a connection, or nil. It removes only a refusal.
func (in *inbox) takeAnswer(c *conn) (_ packets.Packet, isRefusal bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for i, e := range in.events {
		var code packets.ReasonCode
		switch p := e.packet.(type) {
		case *packets.PubAck:
			code = p.ReasonCode
		case *packets.PubRec:
			code = p.ReasonCode
		default:
			continue
		}
		if e.conn != c {
			continue
		}
		if code == packets.QuotaExceeded {
			in.events = slices.Delete(in.events, i, i+1)
		}
		return e.packet, code == packets.QuotaExceeded
	}
	return nil, false
}

func hasCode(err error, code packets.ReasonCode) bool {
	e, ok := errors.AsType[*shoal.Error](err)
	return ok && e.ReasonCode == code
}

// sendTo lets the program give messages to one client, until one is not taken.
func (r *run) sendTo(s step) {
	tenant, _ := r.options.TenantOf(s.Client)
	if s.Foreign {
		tenant = map[string]string{"": "x", "x": "", "y": "x"}[tenant]
	}
	asV5 := &conn{connect: &packets.Connect{ProtocolVersion: packets.V5}}
	for i := range s.More + 1 {
		r.waitUntil(r.model.WillsDoneAt)
		p := r.newMessage(asV5, s)
		p.TopicName = strings.ReplaceAll(s.Topic, "*", fmt.Sprint(i))
		p.QoS = min(p.QoS, 1)
		m := shoal.Message{
			TopicName: shoal.TenantPrefix(tenant) + p.TopicName, Payload: p.Payload, QoS: p.QoS,
			Retain: p.Retain, Properties: p.Properties,
		}
		if s.Properties {
			m.Properties.ResponseTopic.Value = shoal.TenantPrefix(tenant) + p.Properties.ResponseTopic.Value
		}
		limit := patience
		if r.model.SendMayWait(s.Client) {
			limit = time.Second
		}
		ctx, cancel := context.WithTimeout(r.t.Context(), limit)
		err := r.system.broker(r.system.serving(s.Node)).Send(ctx, r.brokerID(s.Client), m)
		cancel()
		r.log(time.Now(), "the program > %s: %s: %v", s.Client, modeltest.Describe(p), err)
		r.check(r.model.SentTo(s.Client, tenant, p, resultOf(err), time.Now()))
		if err != nil {
			return
		}
	}
}

func resultOf(err error) modeltest.SendResult {
	switch {
	case err == nil:
		return modeltest.Taken
	case errors.Is(err, shoal.ErrNoSession):
		return modeltest.NoSession
	case errors.Is(err, shoal.ErrNotConnected):
		return modeltest.NotConnected
	case errors.Is(err, shoal.ErrInvalidArgument):
		return modeltest.WrongTenant
	case errors.Is(err, context.DeadlineExceeded):
		return modeltest.StillWaiting
	case hasCode(err, packets.NotAuthorized):
		return modeltest.Denied
	case hasCode(err, packets.PacketTooLarge):
		return modeltest.TooLarge
	case hasCode(err, packets.QuotaExceeded):
		return modeltest.HalfFull
	}
	return modeltest.SendResult(err.Error())
}

// drawQueues makes a script one with Send, and mostly with protected queues that fill up.
func (g *generator) drawQueues() {
	if g.IntN(4) > 0 {
		g.script[0].Protect = true
		g.script[0].Queue = oneOf(g, 2, 5, 12)
		g.uses["groups"] = g.IntN(2) == 0
		g.uses["faults during a PUBLISH"] = false // nobody could tell whether it was refused
	}
	g.addClients()
	for len(g.script) < scriptLen {
		switch client, n := oneOf(g, g.clients...), g.IntN(10); {
		case n < 2:
			g.add(g.send(client))
		case n < 3 && g.script[0].Users:
			g.addPartialDenial(client)
		default:
			g.addSteps(client)
		}
	}
	for i, s := range g.script {
		g.script[i].Waits = s.Do == "publish" && g.script[0].Protect && g.IntN(2) == 0
	}
	g.addWaysToWait()
}

// addWaysToWait lets the program wait too, and some clients send more than the broker holds. It draws
// no number, so that the fixed seeds keep their other steps.
func (g *generator) addWaysToWait() {
	hasExcess := g.script[0].Protect && len(g.clients)%2 == 0
	g.script[0].Excess = hasExcess
	lastWithWill := ""
	for i := range g.script {
		s := &g.script[i]
		s.Open = s.Open && !hasExcess // it would use up the Receive Maximum
		switch {
		case s.Do == "connect" && s.Topic != "":
			lastWithWill = s.Client
		case s.Do == "program":
			s.Waits = g.script[0].Protect && !s.Away
		case s.Waits && hasExcess && i%3 > 0:
			s.Excess, s.Back, s.QoS = true, i%2 == 0, 1
			s.Client = cmp.Or(lastWithWill, s.Client)
		}
	}
}

func (g *generator) send(client string) step {
	s := step{Do: "send", Client: client, Node: g.IntN(3), More: oneOf(g, 0, 0, 1, 3), Foreign: g.IntN(8) == 0}
	s.Topic = oneOf(g, "t/0", "t/*", "jobs/0", "other", modeltest.SparedTopic)
	g.fillMessage(&s)
	return s
}

// addPartialDenial denies a client some topics of its subscriptions, while its queue may be full.
func (g *generator) addPartialDenial(client string) {
	publisher := publisherFor(client)
	g.add(g.publish(publisher))
	g.add(step{Do: "deny", Client: client, Node: g.IntN(3), Topic: oneOf(g, "t/#", "t/0", "jobs/0"), Partly: true})
	for range 3 {
		g.add(oneOf(g, g.publish(publisher), g.publish(client), g.send(client)))
	}
	g.addSome(client)
	g.add(step{Do: "allow", Client: client, Node: g.IntN(3)})
}
