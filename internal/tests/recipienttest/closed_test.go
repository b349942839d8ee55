package recipienttest

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// The groups of the program, and the topics of dead letters, are closed with each kind of
// Authenticator. "device" may read t/#, or everything if there are no rules. "backend" has a rule
// that names what is closed.

const (
	bridgeGroup = "$share/bridge-spread/t/#"
	notices     = "$dead-letter/#"
)

// oneAtATime is a source that tells the rules of one user, as a database does.
type oneAtATime struct{}

func (oneAtATime) User(context.Context, *source.Query) (*source.User, error) {
	return &source.User{Verified: true}, nil
}

func (oneAtATime) Rules(_ context.Context, s *source.Subject) (*acl.List, error) {
	rules := []acl.Rule{{Effect: acl.Allow, Filter: "#"}}
	if s.Name == "backend" {
		for _, filter := range []string{workers, bridgeGroup, notices} {
			rules = append(rules, acl.Rule{Effect: acl.Allow, Filter: filter})
		}
	}
	return acl.Compile(acl.DenyWins, rules)
}

// perTopic is a source that is asked about each topic, as an HTTP service can be.
type perTopic struct{ oneAtATime }

func (perTopic) Judge(_ context.Context, s *source.Subject, r *shoal.AccessRequest) (acl.Decision, error) {
	if s.Name == "backend" || strings.HasPrefix(r.Topic, "t/") {
		return acl.Allowed, nil
	}
	return acl.NoMatch, nil
}

type withoutRules struct{}

func (withoutRules) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: c.UserName}, nil
}

// ownRules is the Authorizer of a program.
type ownRules struct{ withoutRules }

func (ownRules) Authorize(ctx context.Context, r *shoal.AccessRequest) error {
	switch {
	case r.Principal.Name == "backend":
		shoal.AdmitToGroup(ctx)
	case !strings.HasPrefix(r.Topic, "t/"):
		return errors.New("not your topics")
	}
	return nil
}

// wrapper hides a source in an Authorizer of the program.
type wrapper struct {
	shoal.Authenticator
	shoal.Authorizer
}

type access struct {
	option   func(t *testing.T) shoal.Option
	hasRules bool
}

func fromSource(s source.Source, cfg source.Config, wrap func(*source.Authenticator) shoal.Authenticator) access {
	return access{hasRules: cfg.ACL != source.Anyone, option: func(t *testing.T) shoal.Option {
		a, err := source.New(s, cfg)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, a.Close()) })
		if wrap != nil {
			return shoal.WithAuthenticator(wrap(a))
		}
		return shoal.WithAuthenticator(a)
	}}
}

func fixed(o shoal.Option, hasRules bool) access {
	return access{func(*testing.T) shoal.Option { return o }, hasRules}
}

var accesses = map[string]access{
	"anonymous":           fixed(shoal.WithAnonymous(), false),
	"without rules":       fixed(shoal.WithAuthenticator(withoutRules{}), false),
	"own rules":           fixed(shoal.WithAuthenticator(ownRules{}), true),
	"a source for logins": fromSource(oneAtATime{}, source.Config{ACL: source.Anyone}, nil),
	"a database":          fromSource(oneAtATime{}, source.Config{}, nil),
	"a lenient database":  fromSource(oneAtATime{}, source.Config{AllowUnmatched: true, FilterOnDelivery: true}, nil),
	"a service":           fromSource(perTopic{}, source.Config{AllowUnmatched: true}, nil),
	"First": fromSource(oneAtATime{}, source.Config{}, func(a *source.Authenticator) shoal.Authenticator {
		return auth.First(auth.All(withoutRules{}, a))
	}),
	"a wrapper": fromSource(oneAtATime{}, source.Config{AllowUnmatched: true},
		func(a *source.Authenticator) shoal.Authenticator { return wrapper{a, a} }),
}

func loginTo(t *testing.T, b *shoal.Broker, user string) *mqtttest.Client {
	t.Helper()
	conn, err := b.Dial(t.Context())
	require.NoError(t, err)
	c := mqtttest.New(t, conn, packets.V5)
	p := &packets.Connect{ClientID: user, UserName: packets.Some(user), Password: []byte("pw")}
	p.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
	c.Connect(p)
	return c
}

// spread is a bridge that is active on all nodes.
type spread struct{ got *atomic.Int32 }

func (spread) Name() string { return "spread" }

func (spread) Bind(*shoal.BridgeHost) {}

func (s spread) Run(ctx context.Context, h *shoal.BridgeHost) error {
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{Filters: []string{"t/#"}, QoS: 1, Spread: true})
	if err != nil {
		return err
	}
	for m, err := range sub.All(ctx) {
		if err != nil {
			return err
		}
		s.got.Add(1)
		m.Acknowledge()
	}
	return nil
}

func TestGroupsOfTheProgramAreClosed(t *testing.T) {
	type member struct {
		group string
		join  func(t *testing.T, b *shoal.Broker, got *atomic.Int32)
	}
	members := map[string]member{
		"Subscribe": {workers, func(t *testing.T, b *shoal.Broker, got *atomic.Int32) {
			sub, err := b.Subscribe(t.Context(), []string{workers}, shoal.SubscribeOptions{QoS: 1})
			require.NoError(t, err)
			go func() {
				for _, err := range sub.All(t.Context()) {
					if err != nil {
						return
					}
					got.Add(1)
				}
			}()
		}},
		"a bridge": {bridgeGroup, func(t *testing.T, b *shoal.Broker, got *atomic.Int32) {
			require.NoError(t, b.AddBridge(spread{got}))
		}},
	}
	for name, a := range accesses {
		for kind, m := range members {
			t.Run(name+"/"+kind, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := clustertest.New(t, 3, clustertest.WithApplication(func(int) clustertest.Application {
						return clustertest.Application{Options: []shoal.Option{a.option(t)}}
					}))
					var early []*mqtttest.Client
					for node, user := range []string{"near", "far", "absent"} {
						early = append(early, loginTo(t, c.Node(node).Broker(), user))
						early[node].Subscribe(1, m.group)
					}
					early[2].Disconnect()
					var got atomic.Int32
					m.join(t, c.Node(0).Broker(), &got) // on this node alone
					time.Sleep(5 * time.Second)

					for node := range 3 {
						b := c.Node(node).Broker()
						device := loginTo(t, b, "device")
						assert.False(t, device.MaySubscribe(m.group), "node %d", node)
						assert.True(t, device.MaySubscribe("$share/others/t/#"))
						for range 4 {
							require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "t/1", QoS: 1}))
						}
					}
					time.Sleep(time.Second)
					assert.EqualValues(t, 12, got.Load(), "members from before keep their place")
					// The service lets the backend read every topic, but its rules name no group.
					isNamed := a.hasRules && name != "a service"
					assert.Equal(t, isNamed, loginTo(t, c.Node(1).Broker(), "backend").MaySubscribe(m.group))
				})
			})
		}
	}
}

func startAlone(t *testing.T, options ...shoal.Option) (b *shoal.Broker, stop func()) {
	t.Helper()
	b, err := shoal.New(append(options, shoal.WithMemoryOnly())...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	stop = func() { require.NoError(t, b.Shutdown(context.Background())) }
	t.Cleanup(stop)
	return b, stop
}

// A member of an earlier run is stored, and the program has a shared subscription only now.
func TestGroupOfWithSubscriptionIsClosedForStoredMembers(t *testing.T) {
	for name, a := range accesses {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := memory.New()
				b, stop := startAlone(t, a.option(t), shoal.WithStorage(store))
				loginTo(t, b, "device").Subscribe(1, workers)
				stop()
				var got atomic.Int32
				b, _ = startAlone(t, a.option(t), shoal.WithStorage(store), shoal.WithSubscription("work",
					[]string{workers}, func(context.Context, shoal.Message) error {
						got.Add(1)
						return nil
					}))
				device := loginTo(t, b, "device")
				for range 6 {
					require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: "t/1", QoS: 1}))
				}
				assert.Zero(t, device.Count(time.Second))
				assert.EqualValues(t, 6, got.Load())
				assert.False(t, device.MaySubscribe(workers))
			})
		})
	}
}

func TestGroupThatRefusesIsClosedWhereThereAreRules(t *testing.T) {
	for name, a := range accesses {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, _ := startAlone(t, a.option(t), shoal.WithRefuseWhenFull("group:workers"))
				// An Authorizer of the program gets the Group, and decides by itself.
				isOpen := !a.hasRules || name == "own rules" || name == "a wrapper"
				assert.Equal(t, isOpen, loginTo(t, b, "device").MaySubscribe(workers))
				assert.Equal(t, name != "a service", loginTo(t, b, "backend").MaySubscribe(workers))
			})
		})
	}
}

func TestNoticesOfDeadLettersNeedARule(t *testing.T) {
	for name, a := range accesses {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, _ := startAlone(t, a.option(t))
				device := loginTo(t, b, "device")
				for _, filter := range []string{notices, "$dead-letter/rule/+", "$share/g/" + notices} {
					filters := name == "a lenient database" // it accepts, and filters on delivery
					assert.Equal(t, filters, device.MaySubscribe(filter), filter)
				}
				backend := loginTo(t, b, "backend")
				require.Equal(t, a.hasRules, backend.MaySubscribe(notices))
				notice := shoal.Message{TopicName: "$dead-letter/rule/r", QoS: 1}
				require.NoError(t, b.Publish(t.Context(), notice))
				assert.Zero(t, device.Count(time.Second))
				assert.Equal(t, a.hasRules, backend.Count(time.Second) == 1)
			})
		})
	}
}

// Release 0.9 has stored such subscriptions for any client.
func TestStoredSubscriptionToNoticesNeedsARule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := memory.New()
		b, stop := startAlone(t, shoal.WithAuthenticator(ownRules{}), shoal.WithStorage(store))
		loginTo(t, b, "backend").Subscribe(1, notices, "t/#")
		stop()
		b, _ = startAlone(t, shoal.WithAnonymous(), shoal.WithStorage(store))
		publish := func() {
			for _, topic := range []string{"$dead-letter/rule/r", "t/1"} {
				require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: topic, QoS: 1}))
			}
		}
		publish()
		c := loginTo(t, b, "backend")
		publish()
		c.ExpectPublish("t/1", "")
		c.ExpectPublish("t/1", "")
		c.ExpectNoMessage(time.Second)
	})
}
