package tenants_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/presence"
	"github.com/shoalmq/shoal/tenants"
)

// actor plays a scenario as one tenant, and notes all that its clients see.
type actor struct {
	w       *world
	tenant  string
	clients map[string]*mqtttest.Client
	seen    []string
}

// payload marks a text as the tenant's. Only its own mark is taken out of what it sees.
func (a *actor) payload(text string) string { return "<" + a.tenant + ">" + text }

func (a *actor) note(format string, args ...any) {
	a.seen = append(a.seen, strings.ReplaceAll(fmt.Sprintf(format, args...), a.payload(""), ""))
}

func (a *actor) connect(node int, id string, changes ...change) *mqtttest.Client {
	c := a.w.connect(node, a.tenant, id, changes...)
	a.clients[id] = c
	a.note("%s has connected: session %t", id, c.Ack.SessionPresent)
	return c
}

func (a *actor) publish(id, topic, text string, retain bool) {
	a.note("%s has published to %s: %v", id, topic, a.clients[id].PublishWith(&packets.Publish{
		TopicName: topic, Payload: []byte(a.payload(text)), QoS: 1, Retain: retain,
	}))
}

// receive notes what clients have got together, in any order.
func (a *actor) receive(ids ...string) {
	time.Sleep(time.Second)
	var got []string
	for _, id := range ids {
		a.clients[id].Quiesce()
		for _, p := range a.clients[id].Stashed() {
			a.clients[id].Send(&packets.PubAck{PacketID: p.PacketID})
			got = append(got, fmt.Sprintf("%s=%s", p.TopicName, p.Payload))
		}
	}
	slices.Sort(got)
	a.note("%v have got %v", ids, got)
}

func (a *actor) request() {
	responder := a.clients["responder"]
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		ctx, cancel := context.WithTimeout(a.w.t.Context(), 5*time.Second)
		defer cancel()
		response, err := a.w.broker(1).Request(ctx, shoal.Message{TopicName: shoal.TenantPrefix(a.tenant) + "ask", QoS: 1})
		a.note("the program has got %s, %v", response.Payload, err)
	})
	asked := responder.Receive()
	responder.PublishAsync(&packets.Publish{
		TopicName: asked.Properties.ResponseTopic.Value, Payload: []byte(a.payload("answer to " + asked.TopicName)),
		Properties: packets.Properties{CorrelationData: asked.Properties.CorrelationData},
	})
}

// scenario has the steps before and after the failure of the first node.
var scenario = [2][]func(a *actor){{
	func(a *actor) { a.connect(1, "watcher", persistent).Subscribe(1, "state/#", "+/will", "later/+") },
	func(a *actor) { a.connect(0, "away", persistent).Subscribe(1, "commands/#") },
	func(a *actor) { a.clients["away"].Disconnect() },
	func(a *actor) { a.connect(0, "device", withWill("device/will", a.payload("gone"), true)) },
	func(a *actor) { a.connect(1, "worker-1").Subscribe(1, "$share/workers/jobs") },
	func(a *actor) { a.connect(2, "worker-2").Subscribe(1, "$share/workers/jobs") },
	func(a *actor) { a.connect(2, "responder").Subscribe(1, "ask") },
	func(a *actor) {
		assigned := a.connect(2, "").Ack.Properties.AssignedClientIdentifier.Value
		a.note("the assigned ClientID shows the tenant: %t", strings.Contains(assigned, "tenant"))
		a.clients[""].Disconnect()
	},
	func(a *actor) { a.publish("device", "state/a", "on", true) },
	func(a *actor) { a.publish("device", "commands/1", "reboot", false) },
	func(a *actor) { a.publish("device", "$delayed/20:key/later/a", "first", false) },
	func(a *actor) { a.publish("device", "$delayed/20:key/later/a", "replaced", false) },
	func(a *actor) { a.publish("device", "jobs", "1", false) },
	func(a *actor) { a.publish("device", "jobs", "2", false) },
	func(a *actor) { a.publish("device", "nobody", "1", false) },
	func(a *actor) { a.receive("worker-1", "worker-2") },
	func(a *actor) { a.request() },
	func(a *actor) { a.receive("watcher") },
}, {
	func(a *actor) { a.receive("watcher") },
	func(a *actor) { a.connect(2, "away", persistent) },
	func(a *actor) { a.receive("away") },
	func(a *actor) { a.connect(1, "device").Subscribe(1, "#") },
	func(a *actor) { a.receive("device") },
	func(a *actor) { a.connect(2, "watcher", persistent) },
	func(a *actor) { a.publish("away", "state/b", "off", false) },
	func(a *actor) { a.receive("watcher", "device", "worker-1", "worker-2", "responder") },
}}

func TestEachTenantSeesWhatItSeesAlone(t *testing.T) {
	play := func(s setup, names ...string) (seen [][]string) {
		inCluster(t, s, func(t *testing.T, w *world) {
			var actors []*actor
			for _, name := range names {
				actors = append(actors, &actor{w: w, tenant: name, clients: make(map[string]*mqtttest.Client)})
			}
			for part, steps := range scenario {
				if part == 1 {
					w.kill(0)
					time.Sleep(15 * time.Second)
				}
				for _, step := range steps {
					for _, a := range actors {
						step(a)
					}
				}
			}
			for _, a := range actors {
				seen = append(seen, a.seen)
			}
		})
		return seen
	}
	alone := play(setup{}, "acme")[0]
	require.Subset(t, alone, []string{
		"[worker-1 worker-2] have got [jobs=1 jobs=2]",
		"the program has got answer to ask, <nil>",
		"the assigned ClientID shows the tenant: false",
		"[watcher] have got [device/will=gone later/a=replaced]",
		"[away] have got [commands/1=reboot]",
		"[device] have got [device/will=gone state/a=on]",
	})
	for _, s := range []setup{{}, {sharedStore: true}} {
		for i, seen := range play(s, "acme", "acme-2", "") {
			require.Equal(t, alone, seen, "tenant %d with %+v", i, s)
		}
	}
}

func TestClientsOfMQTT3AndTopicAliases(t *testing.T) {
	everywhere(t, setup{config: tenants.Config{Defaults: tenants.Limits{Connections: 3}}}, func(t *testing.T, w *world) {
		connect := func(node int, v packets.Version, tenant, id string) *mqtttest.Client {
			c := mqtttest.New(t, w.dial(node), v)
			c.TryConnect(&packets.Connect{ClientID: id, CleanStart: true, UserName: packets.Some("ann"), Password: []byte(tenant)})
			return c
		}
		for _, tenant := range []string{"a", "b"} {
			old, nameless := connect(0, packets.V31, tenant, strings.Repeat("x", 23)), connect(1, packets.V311, tenant, "")
			old.Subscribe(2, "#")
			nameless.Subscribe(0, "+/+")
			pub := w.connect(2, tenant, "pub")
			require.Equal(t, packets.ServerUnavailable, connect(0, packets.V311, tenant, "").Ack.ReasonCode)
			for _, topic := range []string{"/t", ""} {
				pub.PublishWith(&packets.Publish{
					TopicName: topic, Payload: []byte(tenant), QoS: 1, Properties: packets.Properties{TopicAlias: packets.Some(uint16(1))},
				})
				old.ExpectPublish("/t", tenant)
				nameless.ExpectPublish("/t", tenant)
			}
		}
	})
}

func TestNoNameReachesIntoAnotherTenant(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		prefix := shoal.TenantPrefix("acme")
		victim := w.connect(0, "acme", "device", persistent)
		victim.Subscribe(1, "#")
		for _, name := range []string{"acme/x", "+", "#", "..", "$SYS", "acme ", " acme", "a\x00", "\xff", strings.Repeat("a", 65)} {
			require.Error(t, shoal.CheckTenant(name), name)
			require.Equal(t, packets.NotAuthorized, w.try(1, name, "device").Ack.ReasonCode, name)
		}
		for _, tenant := range []string{"", "other", "acme"} {
			require.Equal(t, packets.ClientIdentifierNotValid, w.try(1, tenant, prefix+"device").Ack.ReasonCode)
			c := w.connect(1, tenant, "intruder")
			for _, filter := range []string{prefix + "#", "$shoal/tenant/#", "$shoal/tenant/+/t", "$shoal/#", "$shoal/+/acme/t", "$share/g/" + prefix + "t"} {
				require.False(t, c.MaySubscribe(filter), "%q as %q", filter, tenant)
			}
			for _, topic := range []string{prefix + "t", "$delayed/1/" + prefix + "t"} {
				require.Equal(t, packets.NotAuthorized, c.PublishRetained(1, topic, "x"), "%q as %q", topic, tenant)
			}
			w.try(2, tenant, "dying", withWill(prefix+"t", "x", true)).Close()
		}
		victim.ExpectNothing(5 * time.Second)

		// An application that answers requests must not be sent into another
		// tenant.
		requests, err := w.broker(0).Subscribe(t.Context(), []string{shoal.TenantPrefix("+") + "ask"}, shoal.SubscribeOptions{})
		require.NoError(t, err)
		defer requests.Close()
		w.connect(1, "other", "asker").PublishWith(&packets.Publish{
			TopicName: "ask", QoS: 1, Properties: packets.Properties{ResponseTopic: packets.Some(prefix + "t")},
		})
		m, err := requests.Next(t.Context())
		require.NoError(t, err)
		tenant, _ := shoal.SplitTenant(m.Properties.ResponseTopic.Value)
		require.Empty(t, tenant)
	})
}

func TestBansAndLimitsOfUsersStayInTheirTenant(t *testing.T) {
	limits := shoal.WithConnectionLimits(shoal.ConnectionLimits{Principal: shoal.ConnectionLimit{Open: 1}})
	everywhere(t, setup{options: []shoal.Option{limits}}, func(t *testing.T, w *world) {
		w.connect(0, "a", "first")
		require.Equal(t, packets.QuotaExceeded, w.try(0, "a", "second").Ack.ReasonCode)
		for _, id := range []string{"device", shoal.TenantPrefix("c") + "device"} {
			require.NoError(t, w.broker(0).Ban(t.Context(), shoal.Ban{ClientID: id}))
		}
		w.connect(0, "b", "device")
		require.Equal(t, packets.Banned, w.try(0, "", "device").Ack.ReasonCode)
		require.Equal(t, packets.Banned, w.try(0, "c", "device").Ack.ReasonCode)
	})
}

// ownTopics allows each client its own topics except for one, and notes who has asked.
type ownTopics struct {
	byPassword
	asked *sync.Map
}

func (a ownTopics) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	a.asked.Store(fmt.Sprintf("%s %s %s will=%t", r.Principal.Tenant, r.ClientID, r.Topic, r.Will), true)
	own := "devices/" + r.ClientID + "/"
	if !strings.HasPrefix(r.Topic, own) {
		return errors.New("not yours")
	}
	r.Restrict([]shoal.TopicRule{{Filter: own + "secret"}, {Allow: true}})
	return nil
}

func (a ownTopics) Connected(e shoal.ConnectedEvent) {
	a.asked.Store(fmt.Sprintf("%s is %s of %s", e.Client.ClientID, e.Client.OwnID(), e.Client.Tenant), true)
}

func TestAuthorizerAndHooksKnowTheTenantAndTheOwnID(t *testing.T) {
	auth := ownTopics{asked: new(sync.Map)}
	inCluster(t, setup{auth: auth, options: []shoal.Option{shoal.WithHook(auth)}}, func(t *testing.T, w *world) {
		c := w.connect(0, "acme", "d1", withWill("devices/d1/will", "x", false))
		c.Subscribe(1, "devices/d1/#")
		require.Equal(t, packets.NotAuthorized, c.Publish(1, "devices/d2/t", "x"))
		c.Publish(1, "devices/d1/secret", "x")
		c.Publish(1, "devices/d1/t", "x")
		c.ExpectPublish("devices/d1/t", "x")
		w.kill(0)
		for _, want := range []string{"$shoal/tenant/acme/d1 is d1 of acme", "acme d1 devices/d1/will will=true"} {
			_, ok := auth.asked.Load(want)
			assert.True(t, ok, want)
		}
	})
}

func TestPresenceNamesTheTenantAndTheOwnID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tracker := presence.New(presence.Config{Publish: true, Logger: quiet})
		w, _ := startSingle(t, setup{options: []shoal.Option{shoal.WithHook(tracker)}})
		go func() { assert.NoError(t, tracker.Run(t.Context(), w.single)) }()
		time.Sleep(time.Second)
		watcher, err := w.single.Subscribe(t.Context(), []string{presence.Topic + "/+"}, shoal.SubscribeOptions{})
		require.NoError(t, err)
		w.connect(0, "acme", "d1")
		m, err := watcher.Next(t.Context())
		require.NoError(t, err)
		require.Contains(t, string(m.Payload), `{"client_id":"$shoal/tenant/acme/d1","tenant":"acme","own_id":"d1","online":true`)
		e, err := tracker.Get(t.Context(), shoal.TenantPrefix("acme")+"d1")
		require.NoError(t, err)
		require.Equal(t, []any{"acme", "d1", true}, []any{e.Tenant, e.OwnID, e.Online})
	})
}

// The permissions of a subscription are neither stored nor moved with its session.
func TestPresenceStaysHiddenFromASessionThatMoves(t *testing.T) {
	inCluster(t, setup{}, func(t *testing.T, w *world) {
		publish := func(node int) {
			for _, level := range []string{"$shoal%2Ftenant%2Facme%2Fd1", "plain"} {
				m := shoal.Message{TopicName: presence.Topic + "/" + level, QoS: 1}
				require.NoError(t, w.broker(node).Publish(t.Context(), m))
			}
		}
		expectOnlyPlain := func(c *mqtttest.Client) {
			require.Equal(t, presence.Topic+"/plain", c.Receive().TopicName)
			c.ExpectNoMessage(time.Second)
		}
		w.connect(0, "", "outsider", persistent).Subscribe(1, presence.Topic+"/#")
		moved := w.connect(1, "", "outsider", persistent)
		publish(0)
		expectOnlyPlain(moved)

		w.kill(1)
		publish(0)
		restored := w.connect(2, "", "outsider", persistent)
		expectOnlyPlain(restored)
		publish(0)
		expectOnlyPlain(restored)
	})
}
