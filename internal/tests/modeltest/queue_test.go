package modeltest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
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

// reportTime is how long the other nodes may take to learn that a queue is full, or has room.
const reportTime = 250 * time.Millisecond

// offer is ask for a new PUBLISH, and reports whether it was accepted. The model learns of the
// message only after its answer, so it never has to take one back.
func (r *run) offer(c *conn, p *packets.Publish) (accepted bool) {
	if !r.options.MayRefuse() || p.QoS == 0 {
		r.ask(c, p)
		return true
	}
	r.write(c, p)
	refusal, refused := r.inbox.takeRefusal(c)
	tenant, _ := r.options.TenantOf(c.client)
	if refused {
		r.log(refusal.at, "%s is refused", c.client)
	}
	r.check(r.model.CheckAnswer(c.client, tenant, p, refused))
	switch {
	case !refused:
		r.model.Sent(c.client, p)
		r.await("answer", c, func() bool { return !r.model.AwaitsAnswer(c.client) })
	case !r.codes && refusal.packet != nil && refusal.packet.Type() != packets.TypeDisconnect:
		r.check(errors.New("final answer: the client may not repeat this message [MQTT-4.4.0-2]"))
	case !c.isV5() || !r.codes:
		r.giveUp(c)
		r.model.Advance(refusal.at) // the broker has waited for room until then
		r.model.Closed(c.client)
	case refusal.packet.Type() == packets.TypeDisconnect:
		if p.QoS < 2 || !r.options.Cluster {
			r.check(errors.New("needless disconnect: no other node can have delivered the message"))
		}
		r.giveUp(c)
		r.model.Closed(c.client)
	}
	return !refused
}

// takeRefusal waits for the answer to a PUBLISH, and takes it out of the inbox if it is a refusal. In
// MQTT 3, that is the end of the connection.
func (in *inbox) takeRefusal(c *conn) (_ event, refused bool) {
	timer := time.NewTimer(patience)
	defer timer.Stop()
	for {
		in.mu.Lock()
		for i, e := range in.events {
			if isAnswer, refused := e.answers(c); isAnswer {
				if refused {
					in.events = slices.Delete(in.events, i, i+1)
				}
				in.mu.Unlock()
				return e, refused
			}
		}
		in.mu.Unlock()
		select {
		case <-in.arrived:
		case <-timer.C:
			return event{}, false
		}
	}
}

func (e event) answers(c *conn) (isAnswer, isRefusal bool) {
	if e.conn != c {
		return false, false
	}
	switch p := e.packet.(type) {
	case *packets.PubAck:
		return true, p.ReasonCode == packets.QuotaExceeded
	case *packets.PubRec:
		return true, p.ReasonCode == packets.QuotaExceeded
	case *packets.Disconnect:
		return true, p.ReasonCode == packets.QuotaExceeded
	}
	return e.err != nil, !c.isV5()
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
