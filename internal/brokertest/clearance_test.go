package brokertest

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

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
				require.Equal(t, packets.NoMatchingSubscribers, pub.Publish(1, "secret", "later"))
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

// TestRestoredSessionGetsNothingItMayNotHave checks that rights that were withdrawn while the
// broker was stopped do not apply to a restored session.
func TestRestoredSessionGetsNothingItMayNotHave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rights
		store := keptOpen{memory.New()}
		b := startWith(t, shoal.WithAuthenticator(r.door()), shoal.WithStorage(store))
		sub, _ := connectWith(t, b, lasting("sub", true))
		sub.Subscribe(1, "secret", "public")
		sub.Close()
		synctest.Wait()
		pub := connect(t, b, "pub")
		pub.Publish(1, "secret", "waits")
		pub.Publish(1, "public", "waits")
		stop(t, b)
		r.withdrawn.Store(true)
		b = startWith(t, shoal.WithAuthenticator(r.door()), shoal.WithStorage(store))
		sub, ack := connectWith(t, b, lasting("sub", false))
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
		sub, _ := connectWith(t, b, lasting("sub", true))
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
		sub, _ = connectWith(t, b, lasting("sub", false))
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
