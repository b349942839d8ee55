package modeltest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/pace"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/tests/modeltest"
	"github.com/shoalmq/shoal/packets"
)

// This file has the steps of the operator and of the host program.

// userOf returns the built-in user of a client, which has the client's name.
func (r *run) userOf(client string, rights modeltest.Rights) builtin.User {
	tenant, _ := r.options.TenantOf(client)
	rules := []acl.Rule{{Effect: acl.Allow, Filter: "#"}, {Effect: acl.Allow, Filter: "$t/#"}}
	if r.options.Protected != nil { // a group that refuses is closed without a rule that names it
		rules = append(rules, acl.Rule{Effect: acl.Allow, Filter: "$share/x/#"},
			acl.Rule{Effect: acl.Allow, Filter: "$share/x/$t/#"})
	}
	denied := strings.Fields(rights.Denied)
	if rights.Partly && rights.Denied == "t/#" {
		denied = []string{"t", "t/+", "t/+/+"}
	}
	for _, filter := range denied {
		rules = append(rules, acl.Rule{Effect: acl.Deny, Actions: acl.Subscribe, Filter: filter})
	}
	if rights.NoWill {
		rules = append(rules, acl.Rule{Effect: acl.Deny, Actions: acl.Publish, Filter: "t/will/#"})
	}
	return builtin.User{Name: client, Tenant: tenant, Rules: rules, Version: shoal.AnyVersion}
}

func (r *run) createUsers(s script) {
	for _, step := range s {
		r.createUser(step.Client)
		if step.Do == "ambiguous" {
			r.createUser(publisherFor(step.Client))
		}
	}
}

func (r *run) createUser(client string) {
	if client == "" || r.passwords[client] != "" {
		return
	}
	_, password, err := r.system.users(0).Create(r.t.Context(), r.userOf(client, modeltest.Rights{}), "")
	r.check(err)
	r.passwords[client] = password
}

// brokerID returns the ClientID by which the broker knows a client.
func (r *run) brokerID(client string) string {
	tenant, id := r.options.TenantOf(client)
	return shoal.TenantPrefix(tenant) + id
}

// operate makes a change for a client, through a node that serves.
func (r *run) operate(s step) {
	r.waitUntil(r.model.WillsDoneAt) // a change can take seconds while a node is away
	s.Node = r.system.serving(s.Node)
	switch {
	case s.Do == "remove":
		r.remove(s)
	case s.Do == "ban" || s.Do == "unban":
		r.ban(s)
	case !r.options.Users:
	case s.Do == "password":
		r.changePassword(s)
	default:
		r.changeRules(s)
	}
}

func (r *run) remove(s step) {
	for filter := range strings.SplitSeq(s.Topic, ",") {
		_, err := r.system.broker(s.Node).UnsubscribeClient(r.t.Context(), r.brokerID(s.Client), r.brokerFilter(s.Client, filter))
		if !errors.Is(err, shoal.ErrNoSession) {
			r.check(err)
		}
		r.model.Unsubscribed(s.Client, filter)
	}
}

// brokerFilter puts the prefix of a client's tenant into a TopicFilter.
func (r *run) brokerFilter(client, filter string) string {
	tenant, _ := r.options.TenantOf(client)
	share := ""
	if levels := strings.SplitAfterN(filter, "/", 3); levels[0] == "$share/" {
		share = levels[0] + levels[1]
		filter = levels[2]
	}
	return share + shoal.TenantPrefix(tenant) + filter
}

func (r *run) changeRules(s step) {
	var rights modeltest.Rights
	rights.Banned = r.model.Rights(s.Client).Banned
	if s.Do == "deny" {
		rights.Denied = s.Topic
		rights.NoWill = s.Refuse
		rights.Partly = s.Partly
	}
	if first, _, _ := strings.Cut(rights.Denied, "/"); first != "" && !r.options.FilterOnDelivery {
		rights.Denied = first + "/#"
	}
	r.model.BeginChange(s.Client, rights)
	_, err := r.system.users(s.Node).Update(r.t.Context(), r.userOf(s.Client, rights))
	r.check(err)
	r.setRights(s.Client, rights)
}

// setRights tells the model of a change that has returned. What has arrived before is judged by the
// earlier permissions. A client on a node that is cut off then asks for more messages.
func (r *run) setRights(client string, rights modeltest.Rights) {
	r.read()
	r.model.SetRights(client, rights)
	for _, c := range r.cutOff {
		if c.client == client {
			r.acknowledgeUnheard(c)
		}
	}
}

func (r *run) ban(s step) {
	b := r.system.broker(s.Node)
	ban := shoal.Ban{ClientID: r.brokerID(s.Client)}
	rights := r.model.Rights(s.Client)
	rights.Banned = s.Do == "ban"
	r.model.BeginBan(s.Client, rights.Banned)
	if rights.Banned {
		r.disconnectBy(s.Client, func() error { return b.Ban(r.t.Context(), ban) })
	} else {
		_, err := b.Unban(r.t.Context(), ban)
		r.check(err)
	}
	r.setRights(s.Client, rights)
}

func (r *run) changePassword(s step) {
	r.disconnectBy(s.Client, func() (err error) {
		users := r.system.users(s.Node)
		_, r.passwords[s.Client], err = users.SetPassword(r.t.Context(), s.Client, shoal.AnyVersion, "")
		return err
	})
}

// disconnectBy makes a change that ends the connection of a client, if it has one.
func (r *run) disconnectBy(client string, change func() error) {
	c := r.conns[client]
	if c == nil {
		r.check(change())
		return
	}
	r.giveUp(c)
	r.model.Closed(client)
	r.check(change())
	r.awaitEnd(c)
}

// program lets the host program publish. With Away it does so on the node that is offline, which
// must refuse the message unless it is starting.
func (r *run) program(s step) {
	r.waitUntil(r.model.WillsDoneAt)
	node := r.system.serving(s.Node)
	mayFail := s.Away && r.system.awayNode() >= 0
	if mayFail {
		r.waitUntil(r.model.NextFaultAt)
		node = r.system.awayNode()
		if r.system.broker(node) == nil {
			r.check(r.system.beginHealing())
			defer r.heal()
		}
	}
	tenant, _ := r.options.TenantOf(s.Client)
	r.messages++
	p := &packets.Publish{
		TopicName: strings.ReplaceAll(s.Topic, "*", "0"), QoS: packets.QoS(max(s.QoS, 1)), Retain: s.Retain,
		Payload: fmt.Appendf(nil, "m%d", r.messages),
	}
	m := shoal.Message{
		TopicName: shoal.TenantPrefix(tenant) + p.TopicName, Payload: p.Payload, QoS: p.QoS, Retain: p.Retain,
	}
	published := func() { r.model.Published(tenant, p, time.Now()) }
	var isKnown bool
	var err error
	if s.Waits {
		isKnown, err = r.publishInLine(node, m, published)
	} else {
		ctx, cancel := context.WithTimeout(pace.WithoutWaiting(r.t.Context()), patience)
		defer cancel()
		err = r.system.broker(node).Publish(ctx, m)
	}
	r.log(time.Now(), "the program > %s: %v", modeltest.Describe(p), err)
	if isKnown {
		r.check(err)
		return
	}
	if mayFail && errors.Is(err, shoal.ErrNotServing) {
		return
	}
	if r.options.MayRefuse() {
		refused := hasCode(err, packets.QuotaExceeded)
		if refused || !mayFail { // a node that starts has not heard of the full queues yet
			r.check(r.model.CheckAnswer("", tenant, p, refused))
		}
		if refused {
			return
		}
	}
	r.check(err)
	published()
}

// ambiguousClients has the client about which the answers are ambiguous, for each *testing.T.
var ambiguousClients sync.Map

// ambiguousUsers answers about one client as an HTTP service does with 404.
type ambiguousUsers struct {
	*builtin.Users
	t *testing.T
}

func (u ambiguousUsers) Authorize(ctx context.Context, r *shoal.AccessRequest) error {
	if name, _ := ambiguousClients.Load(u.t); r.Principal != nil && name == r.Principal.Name {
		return errors.Join(shoal.ErrTryAgain, errs.ErrAmbiguous)
	}
	return u.Users.Authorize(ctx, r)
}

// answerAmbiguously makes the answers about a connected client ambiguous, while messages are
// published for it.
func (r *run) answerAmbiguously(s step) {
	r.waitUntil(r.model.WillsDoneAt)
	publisher := r.connOf(step{Client: publisherFor(s.Client), Node: s.Node})
	c := r.conns[s.Client]
	if !r.options.Users || r.options.QueuedMessages > 0 || c == nil || publisher == nil {
		return
	}
	r.settle()
	ambiguousClients.Store(r.t, s.Client)
	defer ambiguousClients.Delete(r.t)
	r.system.broker(c.node).InvalidateAuthorization()
	r.read()
	r.model.SetAmbiguous(s.Client, true)
	for i, topic := range []string{"t/0", "jobs/0", "jobs/1", "t/0", "jobs/2"} {
		m := r.newMessage(publisher, step{QoS: i % 2})
		m.TopicName, m.PacketID = topic, r.freeID(publisher)*uint16(m.QoS)
		r.ask(publisher, m)
		r.sleep(500 * time.Millisecond)
	}
	r.model.SetAmbiguous(s.Client, false)
	ambiguousClients.Delete(r.t)
	r.sleep(2 * time.Second)
}

// dropCounter is a hook that passes the drops at full queues to a run.
type dropCounter struct{ in *inbox }

func (d dropCounter) MessageDropped(e shoal.DroppedEvent) {
	switch e.Reason {
	case shoal.DropQueueFull:
		d.in.add(event{at: time.Now(), drop: &e})
	case shoal.DropBacklogFull: // a held message, of which takeRefusal would get no other sign
		syncx.Notify(d.in.arrived)
	default:
	}
}

func (r *run) handleDrop(e event) {
	tenant, client := shoal.SplitTenant(e.drop.ClientID)
	if tenant != "" {
		client = tenant + ":" + client
	}
	_, topic := shoal.SplitTenant(e.drop.TopicName)
	r.log(e.at, "%s: the broker drops %s", client, topic)
	r.check(r.model.Dropped(client, topic, e.drop.QoS))
}
