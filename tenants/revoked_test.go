package tenants_test

import (
	"context"
	"errors"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// userTable is a source.Source that reports no changes. Each user exists and has the password
// "secret", unless a test has changed that.
type userTable struct {
	deleted, disabled, forbidden sync.Map
	isDown                       atomic.Bool
	queries                      atomic.Int64
}

func has(m *sync.Map, name string) bool {
	_, found := m.Load(name)
	return found
}

func (d *userTable) User(_ context.Context, q *source.Query) (*source.User, error) {
	d.queries.Add(1)
	switch {
	case d.isDown.Load():
		return nil, io.ErrUnexpectedEOF
	case has(&d.deleted, q.Name):
		return nil, source.ErrUnknownUser
	}
	return &source.User{Hash: "secret", Disabled: has(&d.disabled, q.Name)}, nil
}

func (d *userTable) Rules(_ context.Context, s *source.Subject) (*acl.List, error) {
	if has(&d.forbidden, s.Name) {
		return acl.Nothing(), nil
	}
	return acl.Compile(acl.DenyWins, []acl.Rule{{Effect: acl.Allow, Filter: "#"}})
}

func (d *userTable) UserExists(ctx context.Context, name string) (bool, error) {
	return source.Has(ctx, d, name)
}

// onDatabase is a world in which each node has an Authenticator of its own for one database.
type onDatabase struct {
	*world
	*userTable
	users [3]*source.Authenticator
}

// withDatabase runs a test with a single broker and with a cluster. wrap may be nil.
func withDatabase(t *testing.T, cfg source.Config,
	wrap func(*source.Authenticator) shoal.Authenticator, fn func(t *testing.T, w *onDatabase),
) {
	t.Helper()
	cfg.Passwords = password.Format{Algorithm: password.Plain}
	for name, run := range map[string]func(*testing.T, setup, func(*testing.T, *world)){
		"single": inBubble, "cluster": inCluster,
	} {
		t.Run(name, func(t *testing.T) {
			w := &onDatabase{userTable: new(userTable)}
			run(t, setup{authOf: func(t testing.TB, node int) shoal.Authenticator {
				a, err := source.New(w.userTable, cfg)
				require.NoError(t, err)
				t.Cleanup(func() { require.NoError(t, a.Close()) })
				w.users[node] = a
				if wrap != nil {
					return wrap(a)
				}
				return a
			}}, func(t *testing.T, nodes *world) {
				w.world = nodes
				fn(t, w)
			})
		})
	}
}

func (w *onDatabase) login(node int, user string, changes ...change) *mqtttest.Client {
	return w.connect(node, "secret", user+strconv.Itoa(node), append(changes, asUser(user))...)
}

func willAfter(seconds uint32) change {
	return func(p *packets.Connect) {
		persistent(p)
		withWill("door", "open", false)(p)
		p.Will.Properties.WillDelayInterval = packets.Some(seconds)
	}
}

func expectRefusal(c *mqtttest.Client, within time.Duration) {
	c.Timeout = time.Millisecond
	time.Sleep(within)
	c.ExpectDisconnect(packets.NotAuthorized)
}

func TestDeletedUserLeavesWithinAMinute(t *testing.T) {
	longtest.SingleIfQuick(t)
	withDatabase(t, source.Config{}, nil, func(t *testing.T, w *onDatabase) {
		time.Sleep(20 * time.Second)
		ann := w.login(2, "ann", withWill("door", "open", false))
		bob := w.login(2, "bob")
		bob.Subscribe(1, "door")
		w.deleted.Store("ann", true)
		expectRefusal(ann, time.Minute)
		bob.ExpectNoMessage(5 * time.Minute)
		require.True(t, bob.Connected())
	})
}

func TestRecheckSetsTheIntervalOfQueries(t *testing.T) {
	longtest.SingleIfQuick(t)
	for recheck, want := range map[time.Duration]int64{0: 10, 5 * time.Minute: 2, -1: 0} {
		withDatabase(t, source.Config{Recheck: recheck}, nil, func(t *testing.T, w *onDatabase) {
			time.Sleep(10 * time.Second)
			w.login(0, "ann")
			time.Sleep(10 * time.Minute)
			require.Equal(t, want, w.queries.Load()-1, "with Recheck %v", recheck)
		})
	}
}

func TestClientAdmittedWhileSourceWasDownLogsInAgain(t *testing.T) {
	longtest.SingleIfQuick(t)
	withDatabase(t, source.Config{WhenDown: source.Allow}, nil, func(t *testing.T, w *onDatabase) {
		w.isDown.Store(true)
		stranger := w.connect(0, "wrong", "stranger")
		time.Sleep(3 * time.Minute)
		require.True(t, stranger.Connected())
		w.isDown.Store(false)
		time.Sleep(time.Minute)
		stranger.ExpectDisconnect(packets.AdministrativeAction)
	})
}

// own hides an Authenticator, as a wrapper of an application does.
type own struct{ users *source.Authenticator }

func (o own) Authenticate(ctx context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return o.users.Authenticate(ctx, c)
}

func (o own) Review(ctx context.Context, p *shoal.Principal) error { return o.users.Review(ctx, p) }

func TestInvalidateReachesAllNodes(t *testing.T) {
	for name, wrap := range map[string]func(*source.Authenticator) shoal.Authenticator{
		"plain": nil,
		"First": func(a *source.Authenticator) shoal.Authenticator { return auth.First(a) },
		"nested": func(a *source.Authenticator) shoal.Authenticator {
			return auth.First(auth.All(auth.Authorized(a, new(denials))))
		},
		"own": func(a *source.Authenticator) shoal.Authenticator { return own{a} },
	} {
		t.Run(name, func(t *testing.T) {
			withDatabase(t, source.Config{}, wrap, func(t *testing.T, w *onDatabase) {
				if name == "own" { // the broker learns of a hidden source at its first login
					w.login(0, "bob")
				}
				ann := w.login(2, "ann")
				w.deleted.Store("ann", true)
				w.users[0].Invalidate("ann")
				expectRefusal(ann, time.Second)
				w.refused(packets.BadUserNameOrPassword, "secret", "again")
			})
		})
	}
}

// tokens is the Authenticator and Reviewer of an application.
type tokens struct {
	byPassword
	review func(p *shoal.Principal) error
}

func (k tokens) Review(_ context.Context, p *shoal.Principal) error { return k.review(p) }

func TestUndecidedReviewIsRepeated(t *testing.T) {
	var calls atomic.Int32
	s := setup{auth: tokens{review: func(*shoal.Principal) error {
		if calls.Add(1) <= 2 {
			return shoal.ErrTryAgain
		}
		return errors.New("the token was revoked")
	}}}
	everywhere(t, s, func(t *testing.T, w *world) {
		calls.Store(0)
		watcher, err := w.broker(0).Subscribe(t.Context(), []string{"door"}, shoal.SubscribeOptions{})
		require.NoError(t, err)
		ann := w.connect(2, "", "ann", withWill("door", "open", false))
		w.broker(0).InvalidateAuthorization()
		expectRefusal(ann, 5*time.Second)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err = watcher.Next(ctx)
		require.ErrorIs(t, err, context.DeadlineExceeded, "the will was published")
	})
}

func TestReviewsOfAFleetArePaced(t *testing.T) {
	const fleet = 2500
	var mu sync.Mutex
	bySecond := make(map[int64]int)
	s := setup{auth: tokens{review: func(*shoal.Principal) error {
		mu.Lock()
		defer mu.Unlock()
		bySecond[time.Now().Unix()]++
		return nil
	}}}
	inBubble(t, s, func(t *testing.T, w *world) {
		for i := range fleet {
			w.connect(0, "", strconv.Itoa(i))
		}
		time.Sleep(90 * time.Second)
		mu.Lock()
		defer mu.Unlock()
		total := 0
		for _, n := range bySecond {
			require.LessOrEqual(t, n, 1000)
			total += n
		}
		require.Equal(t, fleet, total)
	})
}

// Neither a delayed message nor a will is published for a user who has lost the right to it.
func TestLaterMessagesNeedTheRightWhenTheyAreDue(t *testing.T) {
	longtest.SingleIfQuick(t)
	for name, take := range map[string]func(*userTable) *sync.Map{
		"deleted":   func(d *userTable) *sync.Map { return &d.deleted },
		"disabled":  func(d *userTable) *sync.Map { return &d.disabled },
		"forbidden": func(d *userTable) *sync.Map { return &d.forbidden },
	} {
		t.Run(name, func(t *testing.T) {
			withDatabase(t, source.Config{}, nil, func(t *testing.T, w *onDatabase) {
				var bob *mqtttest.Client
				for node := range 3 {
					ann := w.login(node, "ann", willAfter(300))
					require.Equal(t, packets.Success, ann.Publish(1, "$delayed/300/door", "open"))
					ann.Close()
					bob = w.login(node, "bob")
				}
				bob.Subscribe(1, "door")
				bob.Publish(1, "$delayed/400/door", "close")
				take(w.userTable).Store("ann", true)
				bob.ExpectNoMessage(390 * time.Second)
				bob.ExpectPublish("door", "close")
			})
		})
	}
}

func TestWillOfFailedNodeNeedsItsUser(t *testing.T) {
	longtest.SingleIfQuick(t)
	withDatabase(t, source.Config{}, nil, func(t *testing.T, w *onDatabase) {
		if w.cluster == nil {
			return
		}
		w.login(0, "ann", willAfter(30))
		w.login(0, "eve", withWill("door", "eve has left", false))
		bob := w.login(1, "bob")
		bob.Subscribe(1, "door")
		w.deleted.Store("ann", true)
		w.kill(0)
		bob.ExpectPublish("door", "eve has left")
		bob.ExpectNoMessage(2 * time.Minute)
	})
}

func TestDelayedMessageWaitsWhileItsSourceIsDown(t *testing.T) {
	longtest.SingleIfQuick(t)
	withDatabase(t, source.Config{}, nil, func(t *testing.T, w *onDatabase) {
		ann := w.login(0, "ann")
		ann.Subscribe(1, "door")
		ann.Publish(1, "$delayed/100/door", "open")
		w.isDown.Store(true)
		ann.ExpectNoMessage(200 * time.Second)
		w.isDown.Store(false)
		ann.ExpectPublish("door", "open")
	})
}

// scoped has its permissions in the Principal, as a token does. A name alone is allowed nothing.
type scoped struct{ withdrawn *atomic.Bool }

func (scoped) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	if c.UserName == "plain" {
		return &shoal.Principal{Name: c.UserName}, nil
	}
	return &shoal.Principal{Name: c.UserName, Data: "all topics"}, nil
}

func (s scoped) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if r.Principal.Data != nil || r.Principal.Name == "plain" && !s.withdrawn.Load() {
		return nil
	}
	return errors.New("no rule allows it")
}

func TestDelayedMessagesWithOwnAuthorizer(t *testing.T) {
	longtest.SingleIfQuick(t)
	s := scoped{new(atomic.Bool)}
	everywhere(t, setup{auth: s}, func(t *testing.T, w *world) {
		s.withdrawn.Store(false)
		for i, user := range []string{"plain", "banned", "token"} {
			c := w.connect(i, "", user, asUser(user))
			require.Equal(t, packets.Success, c.Publish(1, "$delayed/10/door", user))
		}
		reader := w.connect(0, "", "reader")
		reader.Subscribe(1, "door")
		s.withdrawn.Store(true)
		require.NoError(t, w.broker(0).Ban(t.Context(), shoal.Ban{Principal: "banned"}))
		reader.ExpectPublish("door", "token")
		reader.ExpectNoMessage(time.Minute)
	})
}

func TestRevokeEndsAllThatAUserHasBegun(t *testing.T) {
	everywhere(t, setup{}, func(t *testing.T, w *world) {
		var connected []*mqtttest.Client
		for node := range 3 {
			id := strconv.Itoa(node)
			absent := w.connect(node, "acme", "absent"+id, willAfter(30))
			absent.Publish(1, "$delayed/30/door", "open")
			absent.Close()
			connected = append(connected, w.connect(node, "acme", id, withWill("door", "open", false)))
		}
		bob := w.connect(1, "acme", "bob", asUser("bob"))
		bob.Subscribe(1, "door")
		bob.Publish(1, "$delayed/60/door", "close")
		namesake := w.connect(2, "beta", "0")
		namesake.Subscribe(1, "door")
		namesake.Publish(1, "$delayed/30/door", "open")

		require.NoError(t, w.broker(0).Revoke(t.Context(), shoal.TenantPrefix("acme")+"ann"))
		for _, c := range connected {
			expectRefusal(c, 0)
		}
		bob.ExpectNoMessage(50 * time.Second)
		bob.ExpectPublish("door", "close")
		namesake.ExpectPublish("door", "open")
		require.True(t, w.connect(0, "acme", "absent1", persistent).Ack.SessionPresent)

		require.NoError(t, w.broker(1).Revoke(t.Context(), "ann"))
		expectRefusal(namesake, 0)
		require.ErrorIs(t, w.broker(1).Revoke(t.Context(), ""), shoal.ErrInvalidArgument)
	})
}

func TestRevokedUserIsLookedUpAgain(t *testing.T) {
	withDatabase(t, source.Config{WhenDown: source.Stale}, nil, func(t *testing.T, w *onDatabase) {
		for node := range 3 {
			w.login(node, "ann")
			w.login(node, "bob")
		}
		require.NoError(t, w.broker(0).Revoke(t.Context(), "ann"))
		w.isDown.Store(true)
		w.refused(packets.ServerUnavailable, "secret", "again")
		w.broker(0).InvalidateAuthorization()
		w.login(2, "bob")
	})
}

// slowly accepts a client a second after it has looked at its password.
type slowly struct{ byPassword }

func (s slowly) Authenticate(ctx context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	defer time.Sleep(time.Second)
	return s.byPassword.Authenticate(ctx, c)
}

func TestRevokeEndsALoginThatIsUnderWay(t *testing.T) {
	everywhere(t, setup{auth: slowly{}}, func(t *testing.T, w *world) {
		revoked := make(chan error)
		time.AfterFunc(500*time.Millisecond, func() { revoked <- w.broker(0).Revoke(t.Context(), "ann") })
		require.Equal(t, packets.ServerUnavailable, w.try(2, "", "early").Ack.ReasonCode)
		require.NoError(t, <-revoked)
		w.connect(2, "", "late")
	})
}

func TestRevokeWhileANodeFails(t *testing.T) {
	longtest.Only(t, "it simulates a cluster for a long time")
	inCluster(t, setup{}, func(t *testing.T, w *world) {
		w.connect(0, "", "lost", willAfter(30))
		bob := w.connect(1, "", "bob", asUser("bob"))
		bob.Subscribe(1, "door")
		w.cluster.Kill(0)
		require.NoError(t, w.broker(2).Revoke(t.Context(), "ann"))
		bob.ExpectNoMessage(2 * time.Minute)
	})
}
