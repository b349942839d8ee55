package brokertest

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// TestNothingIsDeliveredAfterARightIsWithdrawn checks that a subscription delivers nothing, not even
// queued messages, when the client loses the right to it: after InvalidateAuthorization, when the
// session is resumed, and when a new SUBSCRIBE is refused.
func TestNothingIsDeliveredAfterARightIsWithdrawn(t *testing.T) {
	for name, withdraw := range map[string]func(t *testing.T, b *shoal.Broker,
		again func() packets.ReasonCode, deny func()){
		"rights change": func(_ *testing.T, b *shoal.Broker, _ func() packets.ReasonCode,
			deny func(),
		) {
			deny()
			b.InvalidateAuthorization()
			synctest.Wait()
		},
		"SUBSCRIBE again": func(t *testing.T, _ *shoal.Broker, again func() packets.ReasonCode,
			deny func(),
		) {
			deny()
			require.Equal(t, packets.NotAuthorized, again())
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var denied atomic.Bool
				b := startWith(t, shoal.WithAuthenticator(door{allow: func(r *shoal.AccessRequest) error {
					if denied.Load() && r.Action == shoal.ActionSubscribe && r.Topic == "secret/#" {
						return errRefused
					}
					return nil
				}}), shoal.WithLimits(shoal.Limits{InFlight: 1}))
				sub := connect(t, b, "sub")
				sub.Manual = true
				sub.Subscribe(1, "secret/#", "public")
				pub := connect(t, b, "pub")
				for range 3 { // one of which is under way
					pub.Publish(1, "secret/a", "1")
				}
				pub.Publish(1, "public", "2")
				first := sub.ExpectPublish("secret/a", "1")
				withdraw(t, b, func() packets.ReasonCode {
					return sub.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{{TopicFilter: "secret/#", QoS: 1}}}).ReasonCodes[0]
				}, func() { denied.Store(true) })
				pub.Publish(1, "secret/a", "3")
				sub.Send(&packets.PubAck{PacketID: first.PacketID})
				sub.ExpectPublish("public", "2")
				sub.ExpectQuiet()
				require.EqualValues(t, 2, b.Metrics().Dropped[shoal.DropNotAuthorized])
			})
		})
	}
}

// TestRechecksOfRightsDoNotWaitForEachOther checks that a withdrawn right takes effect although the
// Authorizer does not respond for many other clients, whether it observes its context or not, and
// also if permissions change again in the meantime.
func TestRechecksOfRightsDoNotWaitForEachOther(t *testing.T) {
	for name, deaf := range map[string]bool{"it looks at ctx": false, "it does not": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var changed atomic.Bool
				release := make(chan struct{})
				b := startWith(t, shoal.WithAuthenticator(slowDoor{
					door{},
					func(ctx context.Context, r *shoal.AccessRequest) error {
						switch {
						case !changed.Load():
							return nil
						case r.ClientID == "denied":
							return errRefused
						case deaf:
							<-release
						default:
							<-ctx.Done()
						}
						return ctx.Err()
					},
				}), shoal.WithEndOfDeniedSubscriptions())
				for i := range 300 {
					connect(t, b, fmt.Sprint("stuck", i)).Subscribe(1, "t")
				}
				denied := connect(t, b, "denied")
				denied.Subscribe(1, "secret")
				changed.Store(true)
				began := time.Now()
				for range 3 {
					b.InvalidateAuthorization()
					synctest.Wait()
				}
				const stay = 300 // their messages wait for a decision
				for b.Metrics().SessionSubscriptions > stay {
					time.Sleep(100 * time.Millisecond)
					require.Less(t, time.Since(began), 70*time.Second)
				}
				require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "secret"}))
				denied.ExpectQuiet()
				close(release)
			})
		})
	}
}

// slowDoor is a door whose Authorize gets the context.
type slowDoor struct {
	door
	ask func(context.Context, *shoal.AccessRequest) error
}

func (d slowDoor) Authorize(ctx context.Context, r *shoal.AccessRequest) error {
	return d.ask(ctx, r)
}

// TestRightsAreCheckedWhenASessionIsResumed checks that a client that resumes its session gets no
// messages that it is no longer allowed to receive, including repetitions.
func TestRightsAreCheckedWhenASessionIsResumed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var denied atomic.Bool
		b := startWith(t, shoal.WithAuthenticator(door{allow: func(r *shoal.AccessRequest) error {
			if denied.Load() && r.Action == shoal.ActionSubscribe && r.Topic == "secret" {
				return errRefused
			}
			return nil
		}}))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Manual = true
		sub.Subscribe(1, "secret", "public")
		pub := connect(t, b, "pub")
		pub.Publish(1, "secret", "had")
		sub.ExpectPublish("secret", "had")
		sub.Close()
		synctest.Wait()
		pub.Publish(1, "secret", "waits")
		pub.Publish(1, "public", "waits")
		denied.Store(true)
		b.InvalidateAuthorization()
		time.Sleep(time.Second)
		sub, ack := connectWith(t, b, persistent("sub", false))
		require.True(t, ack.SessionPresent)
		sub.ExpectPublish("public", "waits")
		pub.Publish(1, "secret", "more")
		sub.ExpectQuiet()
		require.EqualValues(t, 2, b.Metrics().Dropped[shoal.DropNotAuthorized])
	})
}

// TestRetainedMessagesPassTheDeliverInterceptors checks that a DeliverInterceptor is called for
// retained messages, for clients and for the program.
func TestRetainedMessagesPassTheDeliverInterceptors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithHook(onDeliver(func(e *shoal.DeliverEvent) error {
			if e.Message.TopicName == "r/hidden" || e.Message.TopicName == "$SYS/broker/version" {
				return errRefused
			}
			return nil
		})))
		pub := connect(t, b, "pub")
		for _, topic := range []string{"r/hidden", "r/shown"} {
			pub.PublishWith(&packets.Publish{
				TopicName: topic, QoS: 1, Retain: true,
				Payload: []byte("m"),
			})
		}
		sub := connect(t, b, "sub")
		sub.Subscribe(1, "r/#", "$SYS/broker/version")
		sub.ExpectPublish("r/shown", "m")
		sub.ExpectQuiet()
		own, err := b.Subscribe(t.Context(), []string{"r/#", "r/+", "$SYS/broker/version"},
			shoal.SubscribeOptions{QoS: 1})
		require.NoError(t, err)
		m, err := own.Next(t.Context())
		require.NoError(t, err)
		require.Equal(t, "r/shown", m.TopicName)
		require.NoError(t, own.Close())
		_, err = own.Next(t.Context())
		require.ErrorIs(t, err, shoal.ErrClosed, "by one filter only, and nothing else")
	})
}

// TestDropsOfASharedGroupAreCountedOnce checks that a message for a shared group counts as dropped
// once if no member accepts it, and not at all if one does. Only accepted messages count as
// delivered.
func TestDropsOfASharedGroupAreCountedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := start(t, shoal.WithLimits(shoal.Limits{QueuedMessages: 2}))
		for _, id := range []string{"a", "b", "c"} {
			cl, _ := connectWith(t, b, persistent(id, true))
			cl.Manual = true
			cl.Subscribe(1, "$share/g/t")
		}
		pub := connect(t, b, "pub")
		for range 6 {
			pub.Publish(1, "t", "m")
		}
		require.Zero(t, b.Metrics().Dropped[shoal.DropQueueFull])
		require.EqualValues(t, 6, b.Metrics().MessagesDelivered)
		time.Sleep(3 * time.Second) // now they have stopped
		for range 5 {
			pub.Publish(1, "t", "too many")
		}
		require.EqualValues(t, 5, b.Metrics().Dropped[shoal.DropQueueFull])
		require.EqualValues(t, 6, b.Metrics().MessagesDelivered)
	})
}

// rights is a door that allows subscriptions to "secret" until the right is withdrawn. Its
// decisions take some time.
type rights struct {
	withdrawn, away atomic.Bool
	asked           atomic.Int32
}

func (r *rights) door() door {
	return door{allow: func(q *shoal.AccessRequest) error {
		if q.Action != shoal.ActionSubscribe || q.Topic != "secret" {
			return nil
		}
		r.asked.Add(1)
		switch {
		case r.away.Load():
			return &shoal.Error{ReasonCode: packets.ServerUnavailable}
		case r.withdrawn.Load():
			time.Sleep(500 * time.Millisecond)
			return errRefused
		}
		return nil
	}}
}

// TestNothingIsSentBeforeRightsAreCheckedAgain checks that a client gets no message that was
// published after the right was withdrawn, at any QoS, although the Authorizer is slow. All other
// messages arrive in order.
func TestNothingIsSentBeforeRightsAreCheckedAgain(t *testing.T) {
	for name, withdraw := range map[string]func(b *shoal.Broker, r *rights){
		"and the broker is told": func(b *shoal.Broker, r *rights) {
			r.withdrawn.Store(true)
			b.InvalidateAuthorization()
		},
		"and a minute has passed": func(_ *shoal.Broker, r *rights) {
			r.withdrawn.Store(true)
			time.Sleep(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var r rights
				b := startWith(t, shoal.WithAuthenticator(r.door()))
				sub := connect(t, b, "sub")
				sub.Subscribe(2, "secret", "public")
				pub := connect(t, b, "pub")
				pub.Publish(1, "secret", "allowed")
				sub.ExpectPublish("secret", "allowed")
				withdraw(b, &r)
				for i := range 9 {
					qos := packets.QoS(i % 3)
					pub.Publish(qos, "secret", "withdrawn")
					pub.Publish(qos, "public", fmt.Sprint(qos, i))
				}
				got := make(map[packets.QoS][]string)
				for range 9 {
					p := mqtttest.Expect[*packets.Publish](sub)
					require.Equal(t, "public", p.TopicName)
					got[p.QoS] = append(got[p.QoS], string(p.Payload))
				}
				for qos := range packets.QoS(3) {
					require.Equal(t, []string{
						fmt.Sprint(qos, qos), fmt.Sprint(qos, qos+3), fmt.Sprint(qos, qos+6),
					}, got[qos])
				}
				sub.ExpectQuiet()
				require.EqualValues(t, 9, b.Metrics().Dropped[shoal.DropNotAuthorized])
				pub.Publish(1, "secret", "later")
				sub.ExpectQuiet()
			})
		})
	}
}

// TestRightsStandWhileTheAuthorizerIsAway checks that subscriptions do not end because the
// Authorizer is unavailable when cached decisions expire.
func TestRightsStandWhileTheAuthorizerIsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rights
		b := startWith(t, shoal.WithAuthenticator(r.door()))
		sub := connect(t, b, "sub")
		sub.Subscribe(1, "secret")
		pub := connect(t, b, "pub")
		r.away.Store(true)
		for range 3 {
			time.Sleep(2 * time.Minute)
			asked := r.asked.Load()
			for range 3 {
				pub.Publish(1, "secret", "m")
				sub.ExpectPublish("secret", "m")
			}
			require.Equal(t, asked+1, r.asked.Load(), "it is asked once")
		}
	})
}

// TestRestoredSessionGetsNothingItMayNotHave checks that permissions that were withdrawn while the
// broker was stopped do not apply to a restored session.
func TestRestoredSessionGetsNothingItMayNotHave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rights
		store := keptOpen{memory.New()}
		b := startWith(t, shoal.WithAuthenticator(r.door()), shoal.WithStorage(store))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(1, "secret", "public")
		sub.Close()
		synctest.Wait()
		pub := connect(t, b, "pub")
		pub.Publish(1, "secret", "waits")
		pub.Publish(1, "public", "waits")
		stop(t, b)
		r.withdrawn.Store(true)
		b = startWith(t, shoal.WithAuthenticator(r.door()), shoal.WithStorage(store))
		sub, ack := connectWith(t, b, persistent("sub", false))
		require.True(t, ack.SessionPresent)
		sub.ExpectPublish("public", "waits")
		sub.ExpectQuiet()
	})
}

// keptOpen is a Storage that the broker does not close.
type keptOpen struct{ shoal.Storage }

func (keptOpen) Close() error { return nil }

// TestDeliverInterceptorsAreAskedBeforeEachMessageIsSent checks that a message that a
// DeliverInterceptor refuses is not sent, and that all others arrive in order. The interceptor is
// called when a message is about to be sent: not while the client is disconnected, and again on the
// next connection only if the message was not sent.
func TestDeliverInterceptorsAreAskedBeforeEachMessageIsSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked atomic.Int32
		b := start(t, shoal.WithHook(onDeliver(func(e *shoal.DeliverEvent) error {
			asked.Add(1)
			if string(e.Message.Payload) == "no" {
				return errors.New("no")
			}
			return nil
		})))
		sub, _ := connectWith(t, b, persistent("sub", true))
		sub.Subscribe(2, "#")
		pub := connect(t, b, "pub")
		publish := func(n int, levels packets.QoS) {
			for i := range n {
				pub.Publish(packets.QoS(i)%levels+3-levels, "t", "no")
				pub.Publish(packets.QoS(i)%levels+3-levels, "t", fmt.Sprintf("%03d", i))
			}
		}
		expect := func(n int) {
			last := make(map[packets.QoS]string)
			for range n {
				p := mqtttest.Expect[*packets.Publish](sub)
				require.Greater(t, string(p.Payload), last[p.QoS])
				require.NotEqual(t, "no", string(p.Payload))
				last[p.QoS] = string(p.Payload)
			}
			sub.ExpectQuiet()
		}
		publish(300, 3)
		expect(300)
		require.EqualValues(t, 600, asked.Load())
		require.EqualValues(t, 300, b.Metrics().Dropped[shoal.DropIntercepted])

		sub.Close()
		synctest.Wait()
		publish(100, 2)
		require.EqualValues(t, 600, asked.Load(), "nothing is sent to a client that is away")
		sub, _ = connectWith(t, b, persistent("sub", false))
		expect(100)
		require.EqualValues(t, 800, asked.Load())
	})
}

// TestADeliverInterceptorThatBlocksHoldsUpItsClientAlone checks that a DeliverInterceptor that
// blocks delays only its client, and that the number of waiting QoS 0 messages is limited.
func TestADeliverInterceptorThatBlocksHoldsUpItsClientAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		b := start(t, shoal.WithLimits(shoal.Limits{QoS0Bytes: 1 << 20}),
			shoal.WithHook(onDeliver(func(e *shoal.DeliverEvent) error {
				if e.ClientID == "blocked" {
					<-release
				}
				return nil
			})))
		blocked, free := connect(t, b, "blocked"), connect(t, b, "free")
		blocked.Subscribe(0, "t")
		free.Subscribe(0, "t")
		pub := connect(t, b, "pub")
		for range 30 {
			require.NoError(t, b.Publish(t.Context(), shoal.Message{
				TopicName: "t", Payload: make([]byte, 100<<10),
			}))
			mqtttest.Expect[*packets.Publish](free)
		}
		pub.Quiesce()
		dropped := b.Metrics().Dropped[shoal.DropSlowConsumer]
		require.EqualValues(t, 30-11, dropped)
		close(release)
		for range 30 - dropped {
			mqtttest.Expect[*packets.Publish](blocked)
		}
		blocked.ExpectQuiet()
	})
}

// guest is an Authenticator whose Review returns an error for each user name.
type guest struct {
	door
	revoked atomic.Bool
	review  map[string]error
}

func (g *guest) Review(_ context.Context, p *shoal.Principal) error {
	if !g.revoked.Load() {
		return nil
	}
	if p.Name == "panics" {
		panic("a fault of the Reviewer")
	}
	return g.review[p.Name]
}

// TestRevokedClientsAreDisconnected checks that clients that the Reviewer refuses are disconnected
// with its reason code, that all others stay connected, and that the sessions are kept.
func TestRevokedClientsAreDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &guest{review: map[string]error{
			"coded":   &shoal.Error{ReasonCode: packets.AdministrativeAction, Reason: "left the company"},
			"plain":   errors.New("no more"),
			"unknown": &shoal.Error{ReasonCode: packets.ServerUnavailable},
		}}
		b := startWith(t, shoal.WithAuthenticator(g))
		coded, _ := connectWith(t, b, as("coded", "coded"))
		plain, _ := connectWith(t, b, as("plain", "plain"))
		unknown, _ := connectWith(t, b, as("unknown", "unknown"))
		panics, _ := connectWith(t, b, as("panics", "panics"))
		stays, _ := connectWith(t, b, as("stays", "stays"))
		own, err := b.Subscribe(t.Context(), []string{"x"}, shoal.SubscribeOptions{Name: "own", QoS: 1})
		require.NoError(t, err)

		b.InvalidateAuthorization()
		synctest.Wait()
		require.Equal(t, 5, b.Metrics().ConnectionsOpen, "nobody was revoked yet")
		g.revoked.Store(true)
		b.InvalidateAuthorization()
		d := coded.ExpectDisconnect(packets.AdministrativeAction)
		require.Equal(t, "left the company", d.Properties.ReasonString.Value)
		plain.ExpectDisconnect(packets.NotAuthorized)
		for _, c := range []interface {
			Publish(qos packets.QoS, topic, payload string) packets.ReasonCode
		}{unknown, panics, stays} {
			require.False(t, c.Publish(1, "x", "m").IsError())
			_, err := own.Next(t.Context())
			require.NoError(t, err)
		}
		g.revoked.Store(false)
		_, ack := connectWith(t, b, as("coded", "coded"))
		require.True(t, ack.SessionPresent)
	})
}

// TestRevokedWhileConnecting checks that a client is disconnected if it loses its right to connect
// during the authentication.
func TestRevokedWhileConnecting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &guest{review: map[string]error{"slow": errors.New("no more")}}
		g.enter = func(c *shoal.Credentials) (*shoal.Principal, error) {
			time.Sleep(time.Second) // what it answers is what it knew before
			return &shoal.Principal{Name: c.UserName}, nil
		}
		b := startWith(t, shoal.WithAuthenticator(g))
		time.AfterFunc(time.Second/2, func() {
			g.revoked.Store(true)
			b.InvalidateAuthorization()
		})
		c, _ := connectWith(t, b, as("slow", "slow"))
		c.ExpectDisconnect(packets.NotAuthorized)
	})
}
