package brokertest

import (
	"bufio"
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	combine "github.com/shoalmq/shoal/auth"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/auth/password"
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

// As in mosquitto, an offline client keeps what was queued before, and gets nothing that was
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

// The door cannot find a user by name, so only the store can tell the next start of a suspension.
func TestSuspensionOfAnAbsentClientSurvivesARestart(t *testing.T) {
	for _, filter := range []string{"secret", "$share/g/secret"} {
		synctest.Test(t, func(t *testing.T) {
			var r rights
			opts := []shoal.Option{shoal.WithAuthenticator(r.door()), shoal.WithStorage(keptOpen{memory.New()})}
			b := startWith(t, opts...)
			subscribeAndLeave(t, b, "c", 1, filter)
			synctest.Wait()
			r.set(b, false)
			stop(t, b)
			b = startWith(t, opts...)
			publishRange(t, b, "secret", 0, 3)
			time.Sleep(time.Second)
			r.set(b, true)
			publishAll(t, b, "secret")
			c, _ := connectWith(t, b, persistent("c", false))
			expectOnly(c, "secret")
		})
	}
}

// An Authorizer that needs more than a name must not cost a restored session its messages.
func TestNameAloneSuspendsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tokens := door{
			enter: func(*shoal.Credentials) (*shoal.Principal, error) {
				return &shoal.Principal{Name: "user", Data: "token"}, nil
			},
			allow: func(r *shoal.AccessRequest) error {
				if r.Principal.Data == nil {
					return errRefused
				}
				return nil
			},
		}
		opts := []shoal.Option{shoal.WithAuthenticator(tokens), shoal.WithStorage(keptOpen{memory.New()})}
		b := startWith(t, opts...)
		subscribeAndLeave(t, b, "c", 1, "t")
		stop(t, b)
		b = startWith(t, opts...)
		b.InvalidateAuthorization()
		publishAll(t, b, "t")
		time.Sleep(2 * time.Minute)
		c, _ := connectWith(t, b, persistent("c", false))
		expectOnly(c, "t")
	})
}

func TestRestoredSessionFollowsTheRulesOfCombinedSources(t *testing.T) {
	hash, err := password.Make(password.Argon2id, []byte("pw"))
	require.NoError(t, err)
	users := "users: {ann: {password: '" + hash + "'}}\n"
	right, wrong := users+"rules: [{allow: both, topic: a/+}]", users
	yaml := func(path string) file.Config { return file.Config{Path: path} }
	for _, first := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			rules := newRuleFile(t, right, yaml)
			combined := combine.Authorized(rules, door{})
			if first {
				combined = combine.First(newRuleFile(t, "users: {bob: {password: '"+hash+"'}}", yaml), rules)
			}
			opts := []shoal.Option{shoal.WithAuthenticator(combined), shoal.WithStorage(keptOpen{memory.New()})}
			login := persistent("c", false)
			login.UserName = packets.Some("ann")
			login.Password = []byte("pw")
			b := startWith(t, opts...)
			c, _ := connectWith(t, b, login)
			c.Subscribe(1, "a/+")
			stop(t, b)
			b = startWith(t, opts...)
			rules.OnInvalidate(b.InvalidateAuthorization)
			for _, step := range [][2]string{{right, "a/1"}, {wrong, "a/2"}, {right, "a/3"}} {
				rules.change(t, step[0])
				publishAll(t, b, step[1])
				synctest.Wait()
			}
			c, _ = connectWith(t, b, login)
			expectOnly(c, "a/1", "a/3")
		})
	}
}

func TestMessagesOfAnEndedSubscriptionWaitForTheAuthorizer(t *testing.T) {
	for _, denied := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var r rights
			b := startWith(t, shoal.WithAuthenticator(r.door()))
			subscribeAndLeave(t, b, "c", 1, "+")
			synctest.Wait()
			publishAll(t, b, "secret", "public")
			_, err := b.UnsubscribeClient(t.Context(), "c", "+")
			require.NoError(t, err)
			r.withdrawn.Store(denied)
			r.away.Store(true)
			c, _ := connectWith(t, b, persistent("c", false))
			c.ExpectNoMessage(5 * time.Second)
			r.away.Store(false)
			if denied {
				c.ExpectPublish("public", "public")
				require.EqualValues(t, 1, b.Metrics().Dropped[shoal.DropNotAuthorized])
			} else {
				expectOnly(c, "secret", "public")
			}
		})
	}
}

// Only what is in the outbox has left already.
func TestSlowClientGetsNoQoS0ThatIsDeniedMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rights
		b := startWith(t, shoal.WithAuthenticator(r.door()), shoal.WithLimits(shoal.Limits{QoS0Wait: time.Minute}))
		conn, err := b.Dial(t.Context())
		require.NoError(t, err)
		defer func() { _ = conn.Close() }()
		for _, p := range []packets.Packet{
			&packets.Connect{ProtocolVersion: packets.V5, ClientID: "slow"},
			&packets.Subscribe{PacketID: 1, Subscriptions: []packets.Subscription{{TopicFilter: "secret"}, {TopicFilter: "public"}}},
		} {
			data, err := p.Append(nil, packets.V5)
			require.NoError(t, err)
			_, err = conn.Write(data)
			require.NoError(t, err)
			synctest.Wait()
		}
		const published = 2000
		for range published {
			require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "secret", Payload: make([]byte, 1000)}))
		}
		require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "public"}))
		r.set(b, false)
		got := 0
		for in := bufio.NewReader(conn); ; {
			p, err := packets.Read(in, packets.V5, 1<<20)
			require.NoError(t, err)
			if publish, ok := p.(*packets.Publish); ok && publish.TopicName == "public" {
				break
			} else if ok {
				got++
			}
		}
		require.Less(t, got, published/2)
		require.EqualValues(t, published-got, b.Metrics().Dropped[shoal.DropNotAuthorized])
	})
}
