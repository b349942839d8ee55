package builtin_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// startWrapped is start for a broker whose Authenticator is made of the users.
func startWrapped(t *testing.T, wrap func(*builtin.Users) shoal.Authenticator) *rig {
	t.Helper()
	u, err := builtin.New(builtin.Config{})
	require.NoError(t, err)
	b, err := shoal.New(shoal.WithAuthenticator(wrap(u)))
	require.NoError(t, err)
	u.Attach(b)
	r := &rig{u, t, b}
	t.Cleanup(r.stop)
	require.NoError(t, b.Start(t.Context()))
	return r
}

// resume connects with a persistent session, whose ClientID is the name of the user.
func (r *rig) resume(name, password string) *mqtttest.Client {
	r.t.Helper()
	conn, err := r.b.Dial(r.t.Context())
	require.NoError(r.t, err)
	c := mqtttest.New(r.t, conn, packets.V5)
	p := &packets.Connect{ClientID: name, UserName: packets.Some(name), Password: []byte(password)}
	p.Properties.SessionExpiryInterval = packets.Some[uint32](3600)
	require.Equal(r.t, packets.Success, c.TryConnect(p).ReasonCode)
	return c
}

func (r *rig) setRules(name, text string) {
	r.t.Helper()
	r.edit(name, func(u *builtin.User) { u.Rules = rules(r.t, text) })
}

func (r *rig) publish(topic, payload string) {
	r.t.Helper()
	m := shoal.Message{TopicName: topic, Payload: []byte(payload), QoS: 1}
	require.NoError(r.t, r.b.Publish(r.t.Context(), m))
}

// counted counts the questions of the broker about the clients of all users but ann.
type counted struct {
	*builtin.Users
	questions *atomic.Int32
}

func (c counted) Authorize(ctx context.Context, r *shoal.AccessRequest) error {
	if r.Principal.Name != "ann" {
		c.questions.Add(1)
	}
	return c.Users.Authorize(ctx, r)
}

func (c counted) Review(ctx context.Context, p *shoal.Principal) error {
	if p.Name != "ann" {
		c.questions.Add(1)
	}
	return c.Users.Review(ctx, p)
}

func TestChangeOfAUserChecksNoOtherConnection(t *testing.T) {
	for _, hasAbsentClient := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var questions atomic.Int32
			r := startWrapped(t, func(u *builtin.Users) shoal.Authenticator {
				return counted{u, &questions}
			})
			own := rules(t, "allow both %u")
			password := r.create(builtin.User{Name: "ann", Rules: own})
			if hasAbsentClient {
				away := r.resume("ann", password)
				away.Subscribe(1, "ann")
				away.Close()
			}
			ann := r.connect("ann", password)
			others := make(map[string]*mqtttest.Client)
			for i := range 10 {
				name := fmt.Sprint("device", i)
				others[name] = r.connect(name, r.create(builtin.User{Name: name, Rules: own}))
				others[name].Subscribe(0, name)
			}
			echo := func() {
				for name, c := range others {
					require.Equal(t, packets.Success, c.Publish(1, name, "echo"))
					c.ExpectPublish(name, "echo")
				}
			}
			echo()
			questions.Store(0)

			r.setRules("ann", "allow both other")
			require.Equal(t, packets.NotAuthorized, ann.Publish(1, "ann", ""))
			echo()
			_, _, err := r.SetPassword(t.Context(), "ann", shoal.AnyVersion, "")
			require.NoError(t, err)
			ann.ExpectDisconnect(packets.NotAuthorized)
			echo()
			synctest.Wait()
			require.Zero(t, questions.Load())
		})
	}
}

// gateway gives all clients one name.
type gateway struct{}

func (gateway) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: "gateway"}, nil
}

func TestChangeOfAUserReachesAClientWithAnotherName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startWrapped(t, func(u *builtin.Users) shoal.Authenticator { return auth.All(gateway{}, u) })
		c := r.connect("ann", r.create(builtin.User{Name: "ann"}))
		began := time.Now()
		require.NoError(t, r.Delete(t.Context(), "ann", shoal.AnyVersion))
		c.ExpectDisconnect(packets.NotAuthorized)
		require.Zero(t, time.Since(began), "the regular review is too late")
	})
}

// deputies gives each client the permissions of the user boss.
type deputies struct{ *builtin.Users }

func (d deputies) Authorize(ctx context.Context, r *shoal.AccessRequest) error {
	asBoss := *r
	asBoss.Principal = &shoal.Principal{Name: "boss"}
	return d.Users.Authorize(ctx, &asBoss)
}

func TestChangeOfAUserReachesAClientThatBorrowsItsRights(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startWrapped(t, func(u *builtin.Users) shoal.Authenticator { return deputies{u} })
		r.create(builtin.User{Name: "boss", Rules: rules(t, "allow publish a")})
		c := r.connect("ann", r.create(builtin.User{Name: "ann"}))
		require.False(t, c.Publish(1, "a", "").IsError())
		r.setRules("boss", "allow publish b")
		require.Equal(t, packets.NotAuthorized, c.Publish(1, "a", ""))
	})
}

// finders gives each client the permissions of the Principal that it finds for the user
// boss.
type finders struct{ *builtin.Users }

func (f finders) Authorize(ctx context.Context, r *shoal.AccessRequest) (err error) {
	asBoss := *r
	asBoss.Principal, err = f.FindPrincipal(ctx, &shoal.Principal{Name: "boss"})
	if err != nil {
		return err
	}
	return f.Users.Authorize(ctx, &asBoss)
}

func TestChangeOfAUserReachesAClientThatBorrowsItsPrincipal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startWrapped(t, func(u *builtin.Users) shoal.Authenticator { return finders{u} })
		r.create(builtin.User{Name: "boss", Rules: rules(t, "allow publish a")})
		c := r.connect("ann", r.create(builtin.User{Name: "ann"}))
		require.False(t, c.Publish(1, "a", "").IsError())
		r.setRules("boss", "allow publish b")
		require.Equal(t, packets.NotAuthorized, c.Publish(1, "a", ""))
	})
}

func TestAbsentClientMissesWhatWasPublishedWithoutItsRight(t *testing.T) {
	for _, losesItWhileConnected := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := start(t, builtin.Config{})
			r.connect("bob", r.create(builtin.User{Name: "bob"}))
			password := r.create(builtin.User{Name: "ann", Rules: rules(t, "allow subscribe news")})
			ann := r.resume("ann", password)
			ann.Subscribe(1, "news")
			if losesItWhileConnected {
				r.setRules("ann", "allow subscribe other")
				synctest.Wait()
			}
			r.setRules("bob", "allow subscribe a")
			synctest.Wait()
			ann.Close()
			time.Sleep(5 * time.Second) // the session falls asleep
			if !losesItWhileConnected {
				r.setRules("ann", "allow subscribe other")
				synctest.Wait()
			}
			r.publish("news", "denied")
			r.setRules("ann", "allow subscribe news")
			r.publish("news", "allowed")
			ann = r.resume("ann", password)
			ann.ExpectPublish("news", "allowed")
			ann.ExpectQuiet()
		})
	}
}

func TestClientLeavesWithTheRightsThatItHasKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var questions atomic.Int32
		r := startWrapped(t, func(u *builtin.Users) shoal.Authenticator { return counted{u, &questions} })
		r.connect("ann", r.create(builtin.User{Name: "ann"}))
		bob := r.resume("bob", r.create(builtin.User{Name: "bob", Rules: rules(t, "allow both news")}))
		bob.Subscribe(1, "news")
		questions.Store(0)
		r.setRules("ann", "allow both a")
		synctest.Wait()
		bob.Close()
		synctest.Wait()
		r.publish("news", "")
		synctest.Wait()
		require.Zero(t, questions.Load())
	})
}
