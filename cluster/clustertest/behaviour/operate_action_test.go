package behaviour_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// resume connects a client again, and requires whether it has a session.
func (w *operated) resume(i int, id string, present bool) *mqtttest.Client {
	w.t.Helper()
	c := w.dial(i, "192.0.2.1", packets.V5)
	require.Equal(w.t, present, c.Connect(connectPacket(id)).SessionPresent, id)
	return c
}

func TestDisconnect(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		ctx := t.Context()
		b := w.node(0)
		watcher := w.connect(2, "watcher")
		watcher.Subscribe(1, "wills")
		c := w.connect(1, "c", will(0))
		require.NoError(t, b.Disconnect(ctx, "c", shoal.DisconnectOptions{Reason: "maintenance"}))
		require.Contains(t, w.client(2, "c").DisconnectReason, "maintenance")
		require.Equal(t, "maintenance",
			c.ExpectDisconnect(packets.AdministrativeAction).Properties.ReasonString.Value)
		watcher.ExpectPublish("wills", "gone")
		require.ErrorIs(t, b.Disconnect(ctx, "c", shoal.DisconnectOptions{}), shoal.ErrNotConnected)

		c = w.resume(2, "c", true)
		require.NoError(t, b.Disconnect(ctx, "c", shoal.DisconnectOptions{
			ReasonCode: packets.ServerMoved, ServerReference: "other:1883",
		}))
		require.Equal(t, "other:1883",
			c.ExpectDisconnect(packets.ServerMoved).Properties.ServerReference.Value)
	})
}

func TestDeleteSession(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		ctx := t.Context()
		b := w.node(0)
		watcher := w.connect(2, "watcher", clean)
		watcher.Subscribe(1, "wills", "$share/g/jobs")
		present := w.connect(1, "present", will(600))
		present.Subscribe(1, "t")
		fleeting := w.connect(1, "fleeting", clean)
		w.absent(1, "absent", "t")
		w.absent(1, "kept", "t")
		w.publish(0, "t", "1")
		for _, id := range []string{"present", "fleeting", "absent"} {
			require.NoError(t, b.DeleteSession(ctx, id))
			require.ErrorIs(t, w.node(2).DeleteSession(ctx, id), shoal.ErrNoSession)
		}
		fleeting.ExpectDisconnect(packets.AdministrativeAction)
		watcher.ExpectPublish("wills", "gone")
		require.Equal(t, []string{"kept", "watcher"}, w.ids(2, shoal.ClientQuery{}))
		watcher.ExpectNothing(time.Second)
		watcher.Disconnect()

		require.NoError(t, b.DeleteSession(ctx, "kept"))
		w.crash(1) // at once
		require.Empty(t, w.ids(0, shoal.ClientQuery{}))
		for _, id := range []string{"present", "absent", "kept"} {
			w.resume(0, id, false).ExpectQuiet()
		}
	})
}

// Guarantee 7: the messages of a group outlive the session of a member.
func TestDeleteSessionRedeliversToTheGroup(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		stuck := w.connect(1, "stuck")
		stuck.Manual = true
		stuck.Subscribe(1, "$share/g/jobs")
		w.publish(0, "jobs", "job")
		stuck.ExpectPublish("jobs", "job")
		other := w.connect(2, "other")
		other.Subscribe(1, "$share/g/jobs")
		require.NoError(t, w.node(0).DeleteSession(t.Context(), "stuck"))
		other.ExpectPublish("jobs", "job")
	})
}

// The call comes before the cluster has noticed the failure, and waits for the successor.
func TestActionsOnTheSessionsOfADeadNode(t *testing.T) {
	inClusters(t, func(t *testing.T, w *operated) {
		ctx := t.Context()
		b := w.node(0)
		watcher := w.connect(0, "watcher", clean)
		watcher.Subscribe(1, "wills")
		w.connect(1, "present", will(600)).Subscribe(1, "t")
		w.absent(1, "absent", "t")
		w.publish(0, "t", "1", "2")
		w.cluster.Kill(1)
		dropped, err := b.ClearQueue(ctx, "absent")
		require.NoError(t, err)
		require.Equal(t, 2, dropped)
		d := w.client(2, "present")
		require.NotEqual(t, w.name(1), d.Node)
		require.Equal(t, "wills", d.Will.TopicName)
		require.NoError(t, b.DeleteSession(ctx, "present"))
		watcher.ExpectPublish("wills", "gone")
		require.Equal(t, []string{"absent", "watcher"}, w.ids(2, shoal.ClientQuery{}))
		w.cluster.Restart(1)
		w.resume(1, "present", false)
		w.resume(1, "absent", true).ExpectQuiet()
	})
}

func TestClearQueue(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		ctx := t.Context()
		b := w.node(0)
		c := w.connect(1, "c", func(p *packets.Connect) {
			p.Properties.ReceiveMaximum = packets.Some[uint16](2)
		})
		c.Manual = true
		c.Subscribe(2, "t")
		require.NoError(t, b.Publish(ctx, shoal.Message{TopicName: "t", Payload: []byte("2"), QoS: 2}))
		w.publish(0, "t", "1", "waits", "waits too")
		c.ExpectPublish("t", "2")
		c.ExpectPublish("t", "1")
		clears := func(want int) {
			dropped, err := b.ClearQueue(ctx, "c")
			require.NoError(t, err)
			require.Equal(t, want, dropped)
		}
		clears(2)
		require.EqualValues(t, 2, w.node(1).Metrics().Dropped[shoal.DropCleared])
		c.Disconnect()
		clears(1)
		w.crash(1)
		w.publish(0, "t", "later")
		c = w.resume(0, "c", true)
		require.True(t, c.ExpectPublish("t", "2").Dup)
		c.ExpectPublish("t", "later")
		c.ExpectQuiet()
	})
}

func TestSubscribeForAClient(t *testing.T) {
	everywhere(t, withRules(), func(t *testing.T, w *operated) {
		ctx := t.Context()
		b := w.node(0)
		subscribe := func(id, filter string) error {
			return b.SubscribeClient(ctx, id, packets.Subscription{TopicFilter: filter, QoS: 1})
		}
		w.retain(0, "t/retained")
		c := w.connect(1, "present")
		w.absent(1, "absent", "old")
		require.NoError(t, subscribe("present", "t/#"))
		require.NoError(t, subscribe("absent", "t/#"))
		require.NoError(t, subscribe("absent", "secret/#"), "it is checked when the client returns")
		w.publish(2, "t/new", "1")
		require.True(t, c.ExpectPublish("t/retained", "kept").Retain)
		c.ExpectPublish("t/new", "1")

		err := subscribe("present", "secret/#")
		var refusal *shoal.Error
		require.ErrorAs(t, err, &refusal)
		require.Equal(t, shoal.Error{ReasonCode: packets.NotAuthorized, Reason: "rule 7: deny secret/#"},
			*refusal)
		w.connect(1, "mounted", user("tenant"), clean)
		require.ErrorContains(t, subscribe("mounted", "t/#"), `mount point "acme/"`)

		for _, want := range []bool{true, false} {
			found, err := b.UnsubscribeClient(ctx, "absent", "old")
			require.NoError(t, err)
			require.Equal(t, want, found)
		}
		w.crash(1)
		w.publish(0, "old", "no")
		w.publish(0, "secret/x", "no")
		w.publish(0, "t/new", "2")
		c = w.dial(2, "192.0.2.1", packets.V5)
		c.Connect(connectPacket("absent")) // not present if a successor could not check the suspension
		c.ExpectPublish("t/retained", "kept")
		c.ExpectPublish("t/new", "1")
		c.ExpectPublish("t/new", "2")
		c.ExpectQuiet()
	})
}

// The client connects to another node at various moments of the action.
func TestActionsDuringATakeover(t *testing.T) {
	inClusters(t, func(t *testing.T, w *operated) {
		ctx := t.Context()
		b := w.node(0)
		bubble.DelayAll(w.cluster, time.Millisecond)
		for i := range 15 {
			during := func(id string, action func() error) (*mqtttest.Client, bool) {
				w.absent(1, id, "old/"+id)
				done := make(chan error, 1)
				time.AfterFunc(time.Duration(i)*2*time.Millisecond, func() { done <- action() })
				c := w.dial(2, "192.0.2.1", packets.V5)
				present := c.Connect(connectPacket(id)).SessionPresent
				require.NoError(t, <-done)
				return c, present
			}
			id := fmt.Sprint("s", i)
			c, _ := during(id, func() error {
				return b.SubscribeClient(ctx, id, packets.Subscription{TopicFilter: "new/" + id, QoS: 1})
			})
			w.publish(0, "new/"+id, "1")
			c.ExpectPublish("new/"+id, "1")

			id = fmt.Sprint("u", i)
			during(id, func() error { _, err := b.UnsubscribeClient(ctx, id, "old/"+id); return err })
			require.Zero(t, w.client(0, id).Subscriptions)

			id = fmt.Sprint("d", i)
			if c, present := during(id, func() error { return b.DeleteSession(ctx, id) }); present {
				c.ExpectDisconnect(packets.AdministrativeAction)
			}
			require.Empty(t, collect(t, b.Subscriptions(ctx, shoal.SubscriptionQuery{ClientID: id})))
		}
	})
}

// subscriber subscribes each client that connects, and disconnects "unwanted".
type subscriber struct {
	broker func() *shoal.Broker
	errs   chan error
}

func (s *subscriber) Connected(e shoal.ConnectedEvent) {
	ctx := context.Background()
	id := e.Client.ClientID
	if id == "unwanted" {
		s.errs <- s.broker().Disconnect(ctx, id, shoal.DisconnectOptions{})
		return
	}
	s.errs <- s.broker().SubscribeClient(ctx, id, packets.Subscription{TopicFilter: "to/" + id})
}

func TestActionsInAHook(t *testing.T) {
	var hook *subscriber
	everywhere(t, func() []shoal.Option {
		hook = &subscriber{errs: make(chan error, 1)}
		return []shoal.Option{shoal.WithAnonymous(), shoal.WithHook(hook)}
	}, func(t *testing.T, w *operated) {
		hook.broker = func() *shoal.Broker { return w.node(1) }
		c := w.connect(1, "c")
		require.NoError(t, <-hook.errs)
		w.publish(0, "to/c", "1")
		c.ExpectPublish("to/c", "1")
		w.connect(1, "unwanted").ExpectDisconnect(packets.AdministrativeAction)
		require.NoError(t, <-hook.errs)
	})
}

func TestSessionOfTheProgram(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		ctx := t.Context()
		b := w.node(0)
		id := "$shoal/own"
		sub, err := w.node(1).Subscribe(ctx, []string{"t"}, shoal.SubscribeOptions{Name: "own"})
		require.NoError(t, err)
		require.True(t, w.client(0, id).Program)
		require.ErrorIs(t, b.Disconnect(ctx, id, shoal.DisconnectOptions{}), shoal.ErrInvalidArgument)
		require.ErrorIs(t, b.DeleteSession(ctx, id), shoal.ErrInvalidArgument)
		require.NoError(t, sub.Close())
		require.NoError(t, b.DeleteConsumer(ctx, "subscription/own"))
	})
}

func TestDeleteRetained(t *testing.T) {
	everywhere(t, nil, func(t *testing.T, w *operated) {
		for i := range 300 { // more than are deleted at once
			require.NoError(t, w.node(0).Publish(t.Context(),
				shoal.Message{TopicName: fmt.Sprint("a/", i), Payload: []byte("x"), Retain: true}))
		}
		w.retain(0, "a", "ab")
		c := w.connect(2, "c", clean)
		c.SubscribeWith(&packets.Subscribe{
			Subscriptions: []packets.Subscription{{TopicFilter: "#", RetainHandling: 2}},
		})
		deleted, err := w.node(1).DeleteRetained(t.Context(), "a/#")
		require.NoError(t, err)
		require.Equal(t, 301, deleted)
		require.Equal(t, 1, w.node(2).Metrics().RetainedMessages)
		c.ExpectQuiet()
		w.crash(1)
		left, err := w.node(0).Retained("#")
		require.NoError(t, err)
		require.Len(t, left, 1)
		require.Equal(t, "ab", left[0].TopicName)
	})
}
