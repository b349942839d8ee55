package tenants_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// denials is byPassword with one filter for each user that the user may not read.
type denials struct {
	byPassword
	filterOnDelivery bool
	byUser           sync.Map
	slowUser         string // its answers come after those of the others
}

func (d *denials) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if d.slowUser != "" && r.Principal.Name == d.slowUser {
		time.Sleep(200 * time.Millisecond)
	}
	value, _ := d.byUser.Load(r.Principal.Name)
	denied, _ := value.(string)
	switch {
	case r.Action == shoal.ActionPublish || denied == "" || !topics.Overlap(denied, r.Topic):
		return nil
	case d.filterOnDelivery && r.Restrict([]shoal.TopicRule{{Filter: denied}, {Allow: true}}):
		return nil
	}
	return errors.New("a rule denies it")
}

func (*denials) FindPrincipal(_ context.Context, named *shoal.Principal) (*shoal.Principal, error) {
	return named, nil
}

func (d *denials) deny(w *world, user, filter string) {
	d.byUser.Store(user, filter)
	w.broker(1).InvalidateAuthorization()
	time.Sleep(time.Second)
}

func protectingWith(d *denials, names ...string) setup {
	s := protecting(names...)
	s.auth = d
	s.cluster = []clustertest.Option{clustertest.WithDisk()}
	return s
}

// accepted reports for each node whether it accepts a message.
func (w *world) accepted(tenant, topic string) (list []bool) {
	for node := range 3 {
		if w.broker(node) != nil {
			c := w.connect(node, tenant, "publisher")
			list = append(list, !c.Publish(1, topic, "").IsError())
			c.Disconnect()
		}
	}
	return list
}

func TestFullQueueRefusesOnlyWhatItsClientMayRead(t *testing.T) {
	longtest.SingleIfQuick(t)
	for _, tenant := range []string{"", "acme"} {
		d := &denials{filterOnDelivery: true}
		s := protectingWith(d, "client:"+shoal.TenantPrefix(tenant)+"backend")
		everywhere(t, s, func(t *testing.T, w *world) {
			d.deny(w, "backend", "alarms/#")
			backend := w.connect(0, tenant, "backend", persistent, asUser("backend"))
			backend.Subscribe(1, "#")
			backend.Disconnect()
			publishSome(t, w.connect(0, tenant, "publisher"), "readings/1", "a", 10)
			time.Sleep(time.Second)
			require.NotContains(t, w.accepted(tenant, "readings/1"), true)
			require.NotContains(t, w.accepted(tenant, "alarms/fire"), false)

			d.deny(w, "backend", "readings/#")
			require.NotContains(t, w.accepted(tenant, "readings/1"), false)
			require.NotContains(t, w.accepted(tenant, "alarms/fire"), true)

			if w.cluster != nil { // the successor has not got the rules with the session
				w.kill(0)
				require.NotContains(t, w.accepted(tenant, "readings/1"), false)
				require.NotContains(t, w.accepted(tenant, "alarms/fire"), true)
			}
		})
	}
}

// A member with space that may not read a message cannot take it in place of a full one.
func TestFullGroupCountsOnlyMembersThatMayRead(t *testing.T) {
	d := &denials{filterOnDelivery: true}
	everywhere(t, protectingWith(d, "group:workers"), func(t *testing.T, w *world) {
		d.deny(w, "a", "jobs/b")
		d.deny(w, "b", "jobs/a")
		for node, user := range []string{"a", "b"} {
			member := w.connect(node, "", user, persistent, asUser(user))
			member.Subscribe(1, "$share/workers/jobs/#")
			member.Manual = true
		}
		publishSome(t, w.connect(0, "", "publisher"), "jobs/a", "a", 10)
		time.Sleep(time.Second)
		require.NotContains(t, w.accepted("", "jobs/a"), true)
		require.NotContains(t, w.accepted("", "jobs/b"), false)
	})
}

// No queue changes its state here, so the other nodes must hear of the member itself.
func TestGroupRefusesWhenItsLastMemberWithRoomGoes(t *testing.T) {
	const group = "$share/workers/jobs/#"
	type goes func(*world, *denials, *mqtttest.Client)
	for name, leave := range map[string]goes{
		"unsubscribes":  func(_ *world, _ *denials, c *mqtttest.Client) { c.Unsubscribe(group) },
		"disconnects":   func(_ *world, _ *denials, c *mqtttest.Client) { c.Disconnect() },
		"is restricted": func(w *world, d *denials, _ *mqtttest.Client) { d.deny(w, "b", "jobs/a") },
	} {
		t.Run(name, func(t *testing.T) {
			d := &denials{filterOnDelivery: true, slowUser: "b"}
			everywhere(t, protectingWith(d, "group:workers"), func(t *testing.T, w *world) {
				d.deny(w, "b", "")
				full := w.connect(0, "", "a", persistent, asUser("a"))
				full.Subscribe(1, group)
				full.Manual = true
				publishSome(t, w.connect(0, "", "publisher"), "jobs/a", "a", 10)
				time.Sleep(time.Second)

				withRoom := w.connect(0, "", "b", persistent, asUser("b"))
				withRoom.Subscribe(0, group)
				time.Sleep(100 * time.Millisecond)
				require.NotContains(t, w.accepted("", "jobs/a"), false)

				time.Sleep(10 * time.Second) // the node stops repeating its report
				leave(w, d, withRoom)
				time.Sleep(100 * time.Millisecond)
				require.NotContains(t, w.accepted("", "jobs/a"), true)
			})
		})
	}
}

func TestSendDependsOnNoSubscription(t *testing.T) {
	d := new(denials)
	everywhere(t, protectingWith(d), func(t *testing.T, w *world) {
		d.deny(w, "ann", "")
		c := w.connect(0, "acme", "device", persistent)
		c.Subscribe(1, "commands/#")
		d.deny(w, "ann", "commands/secret") // the subscription is suspended
		c.Disconnect()
		time.Sleep(3 * time.Second)
		prefix := shoal.TenantPrefix("acme")
		for _, name := range []string{"secret", "reboot"} {
			m := shoal.Message{TopicName: prefix + "commands/" + name, QoS: 1}
			require.NoError(t, w.broker(1).Send(t.Context(), prefix+"device", m))
		}
		if w.cluster != nil {
			w.kill(0)
		}
		c = w.connect(2, "acme", "device", persistent)
		c.ExpectPublish("commands/reboot", "")
		c.ExpectNoMessage(time.Second)
	})
}

func TestSendRefusesWhatTheClientCannotGet(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		acme, other := shoal.TenantPrefix("acme"), shoal.TenantPrefix("other")
		small := func(p *packets.Connect) { p.Properties.MaximumPacketSize = packets.Some(uint32(200)) }
		for _, isAway := range []bool{false, true} {
			for _, tenant := range []string{"acme", ""} {
				c := w.connect(0, tenant, "device", persistent, small)
				if isAway {
					c.Disconnect()
					time.Sleep(3 * time.Second)
				}
			}
			send := func(clientID, topic string, size int) error {
				m := shoal.Message{TopicName: topic, Payload: make([]byte, size), QoS: 1}
				return w.broker(1).Send(t.Context(), clientID, m)
			}
			for _, wrong := range [][2]string{
				{acme + "device", "commands"},
				{acme + "device", other + "commands"},
				{"device", acme + "commands"},
			} {
				err := send(wrong[0], wrong[1], 0)
				require.ErrorIs(t, err, shoal.ErrInvalidArgument, wrong)
				require.ErrorContains(t, err, "TenantPrefix", wrong)
			}
			if !isAway {
				require.Equal(t, packets.PacketTooLarge, shoal.ReasonCodeOf(send("device", "a", 200), 0))
			}
			require.NoError(t, send(acme+"device", acme+"commands", 0))
		}
	})
}

// greeter sends messages from its hooks until Send fails.
type greeter struct {
	b      *shoal.Broker
	to     string
	result chan error
}

func (g *greeter) Subscribed(e shoal.SubscribedEvent) {
	if e.Subscription.TopicFilter != "greetings" {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var err error
	for i := 0; i < 400 && err == nil; i++ {
		m := shoal.Message{TopicName: "hello", Payload: []byte(strconv.Itoa(i)), QoS: 1}
		err = g.b.Send(ctx, g.to, m)
	}
	g.result <- err
}

func TestSendFromAHookWaitsForItsOwnClientUntilTheContextEnds(t *testing.T) {
	g := new(greeter)
	everywhere(t, setup{options: []shoal.Option{shoal.WithHook(g)}}, func(t *testing.T, w *world) {
		*g = greeter{b: w.broker(0), to: "device", result: make(chan error, 1)}
		window := func(p *packets.Connect) { p.Properties.ReceiveMaximum = packets.Some(uint16(20)) }
		c := w.connect(0, "", "device", window)
		c.Subscribe(1, "greetings")
		require.ErrorIs(t, <-g.result, context.DeadlineExceeded)
		require.Greater(t, c.Count(time.Second), 256)

		// For another client it waits, however slow that is.
		greetings := []packets.Subscription{{TopicFilter: "greetings"}}
		w.connect(0, "", "other").Send(&packets.Subscribe{PacketID: 1, Subscriptions: greetings})
		time.Sleep(10 * time.Second)
		require.Equal(t, 400, c.Count(time.Second))
		require.NoError(t, <-g.result)
	})
}

// The will is forwarded to the next node for another subscriber, and arrives after the session
// [MQTT-3.8.3-3].
func TestNoLocalKeepsTheOwnWillFromAClientThatMoves(t *testing.T) {
	inCluster(t, setup{}, func(t *testing.T, w *world) {
		var watcher *mqtttest.Client
		for from := range 3 {
			for _, to := range []int{(from + 1) % 3, (from + 2) % 3} {
				delay := time.Duration(1+from+2*to) * 5 * time.Millisecond
				w.cluster.Network().SetDelay(w.cluster.Node(from).Host(), w.cluster.Node(to).Host(), delay)
			}
			watcher = w.connect(from, "", "watcher"+strconv.Itoa(from))
			watcher.Subscribe(1, "status")
		}
		for move := range 10 {
			c := w.connect(move%3, "", "device", persistent, withWill("status", "gone", false))
			if move == 0 {
				c.SubscribeWith(&packets.Subscribe{
					Subscriptions: []packets.Subscription{{TopicFilter: "status", QoS: 1, NoLocal: true}},
				})
			}
			c.ExpectNoMessage(time.Second)
		}
		require.Equal(t, 9, watcher.Count(time.Second))
	})
}
