package brokertest

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// set gives or withdraws the right, and waits for the broker's checks.
func (r *rights) set(b *shoal.Broker, allowed bool) {
	r.withdrawn.Store(!allowed)
	b.InvalidateAuthorization()
	time.Sleep(2 * time.Second)
}

func TestSubscriptionWorksAgainWhenItsRightReturns(t *testing.T) {
	type scene struct {
		*testing.T
		b      *shoal.Broker
		c      *mqtttest.Client
		r      rights
		filter string
		start  func() *shoal.Broker
	}
	resume := func(s *scene) { s.c, _ = connectWith(s.T, s.b, persistent("c", false)) }
	for name, withdraw := range map[string]func(*scene){
		"connected": func(s *scene) { s.r.set(s.b, false) },
		"it reconnects": func(s *scene) {
			s.r.withdrawn.Store(true)
			resume(s)
		},
		"it subscribes again": func(s *scene) {
			s.r.withdrawn.Store(true)
			require.False(s, s.c.MaySubscribe(s.filter))
		},
		"the broker restarts": func(s *scene) {
			s.r.set(s.b, false)
			stop(s.T, s.b)
			s.b = s.start()
			resume(s)
		},
	} {
		t.Run(name, func(t *testing.T) {
			for i := range 4 {
				synctest.Test(t, func(t *testing.T) {
					s := &scene{T: t, filter: "secret"}
					store := keptOpen{memory.New()}
					if i%2 == 1 {
						s.filter = "$share/g/secret"
					}
					s.start = func() *shoal.Broker {
						return startWith(t, shoal.WithAuthenticator(s.r.door()), shoal.WithStorage(store))
					}
					s.b = s.start()
					resume(s)
					s.c.Subscribe(1, s.filter)
					withdraw(s)
					publishAll(t, s.b, "secret")
					expectOnly(s.c)
					x, err := s.b.Explain(t.Context(), shoal.ExplainRequest{ClientID: "c", Topic: "secret"})
					require.NoError(t, err)
					require.Equal(t, shoal.VerdictNotDelivered, x.Verdict)
					require.Contains(t, x.Summary, "is suspended")
					require.True(t, x.Matching[0].Suspended)

					if told := i < 2; told {
						s.r.set(s.b, true)
					} else {
						s.r.withdrawn.Store(false)
						time.Sleep(time.Minute)
					}
					publishAll(t, s.b, "secret")
					expectOnly(s.c, "secret")
				})
			}
		})
	}
}

// As in mosquitto, an absent client keeps what was queued before, and gets nothing that was
// published while it had no right to it.
func TestAbsentClientKeepsItsQueueOverAMistakeInTheRules(t *testing.T) {
	const right, wrong = "anonymous: true\nrules: [{allow: both, topic: a/+}]", "anonymous: true"
	for _, filters := range []bool{false, true} {
		for _, filter := range []string{"a/+", "$share/g/a/+"} {
			synctest.Test(t, func(t *testing.T) {
				rules := newRuleFile(t, right, func(path string) file.Config {
					return file.Config{Path: path, FilterOnDelivery: filters}
				})
				b := startWith(t, shoal.WithAuthenticator(rules))
				rules.OnInvalidate(b.InvalidateAuthorization)
				subscribeAndLeave(t, b, "c", 1, filter)
				for _, step := range [][2]string{{right, "a/1"}, {wrong, "a/2"}, {right, "a/3"}} {
					synctest.Wait()
					rules.change(t, step[0])
					synctest.Wait()
					publishAll(t, b, step[1])
				}
				c, _ := connectWith(t, b, persistent("c", false))
				expectOnly(c, "a/1", "a/3")
			})
		}
	}
}

// expiringDoor refuses everything while the logins have expired.
type expiringDoor struct {
	door
	expired *atomic.Bool
}

func (d expiringDoor) Review(context.Context, *shoal.Principal) error {
	if d.expired.Load() {
		return errRefused
	}
	return nil
}

func TestAbsentClientWithAnExpiredLoginMissesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rights
		b := startWith(t, shoal.WithAuthenticator(expiringDoor{r.door(), &r.withdrawn}))
		subscribeAndLeave(t, b, "c", 1, "secret")
		synctest.Wait()
		r.set(b, false)
		publishAll(t, b, "secret")
		r.withdrawn.Store(false)
		c, _ := connectWith(t, b, persistent("c", false))
		expectOnly(c, "secret")
	})
}

func TestSuspendedSubscriptionAddsNothingToAnOverlappingOne(t *testing.T) {
	for _, opts := range [][]shoal.Option{nil, {shoal.WithDeliveryPerSubscription()}} {
		synctest.Test(t, func(t *testing.T) {
			var r rights
			b := startWith(t, append(opts, shoal.WithAuthenticator(r.door()))...)
			c := connect(t, b, "c")
			c.Subscribe(1, "secret")
			c.Subscribe(0, "+")
			r.set(b, false)
			publishAll(t, b, "secret")
			require.Zero(t, c.ExpectPublish("secret", "secret").QoS)
			c.ExpectQuiet()
		})
	}
}

// The backlog of a member goes to the rest of its group, also the part that is only in the store.
func TestGroupGetsTheBacklogOfASuspendedMember(t *testing.T) {
	for _, returns := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var denied atomic.Bool
			b := startWith(t, shoal.WithStorage(&run{Storage: memory.New()}),
				shoal.WithAuthenticator(door{allow: func(r *shoal.AccessRequest) error {
					if denied.Load() && r.ClientID == "first" {
						return errRefused
					}
					return nil
				}}))
			subscribeAndLeave(t, b, "first", 1, "$share/g/t")
			synctest.Wait()
			publishRange(t, b, "t", 0, 100)
			denied.Store(true)
			b.InvalidateAuthorization()
			synctest.Wait()
			second := connect(t, b, "second")
			second.Subscribe(1, "$share/g/t")
			if returns {
				first, _ := connectWith(t, b, persistent("first", false))
				first.ExpectQuiet()
			}
			require.Equal(t, 100, second.Count(61*time.Second))
			require.Zero(t, b.Metrics().Dropped[shoal.DropNotAuthorized])
		})
	}
}

func TestDeniedSubscriptionsEndOnRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rights
		b := startWith(t, shoal.WithAuthenticator(r.door()), shoal.WithEndOfDeniedSubscriptions())
		c := connect(t, b, "c")
		c.Subscribe(1, "secret")
		r.set(b, false)
		r.set(b, true)
		require.Equal(t, packets.NoMatchingSubscribers, c.Publish(1, "secret", "m"))
	})
}
