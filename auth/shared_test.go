package auth_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// In these tests, "backend" and "device" may both read jobs/#. Then the backend gets a rule for
// the shared group.

const workers = "$share/workers/jobs/#"

// hashOfPw is the hash of the password "pw".
const hashOfPw = "$6$c2FsdHNhbHRzYWx0$upfVVfdk1wuq4oaO0WskiLMD8f29DsnYAbie2XwdOw4NXP6IO55bx2FJikHnOlHKP4NSNTDTTlFFWzDMm6RxhA=="

// site is a broker, with names for WithRefuseWhenFull.
type site struct {
	t *testing.T
	b *shoal.Broker
}

func newSite(t *testing.T, a shoal.Authenticator, protected ...string) *site {
	t.Helper()
	b, err := shoal.New(shoal.WithAuthenticator(a), shoal.WithLimits(shoal.Limits{QueuedMessages: 5}),
		shoal.WithRefuseWhenFull(protected...))
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
	return &site{t, b}
}

func (s *site) connect(user string) *mqtttest.Client {
	s.t.Helper()
	conn, err := s.b.Dial(s.t.Context())
	require.NoError(s.t, err)
	c := mqtttest.New(s.t, conn, packets.V5)
	p := &packets.Connect{ClientID: user, UserName: packets.Some(user), Password: []byte("pw")}
	p.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
	c.Connect(p)
	return c
}

// publish returns how many of n messages are accepted.
func (s *site) publish(topic string, n int) (accepted int) {
	for range n {
		if s.b.Publish(s.t.Context(), shoal.Message{TopicName: topic, QoS: 1}) == nil {
			accepted++
		}
	}
	return accepted
}

// warnsOf reports whether the status says that anybody may use a name.
func (s *site) warnsOf(name string) bool {
	status, err := s.b.ClusterStatus(s.t.Context())
	require.NoError(s.t, err)
	return slices.ContainsFunc(status.Warnings, func(w string) bool {
		return strings.Contains(w, `"`+name+`", but anybody may`)
	})
}

// rewritable is a source in files. name adds the rule for the group, and takes it away.
func rewritable(t *testing.T, cfg file.Config, path *string, open, rule string,
) (a *file.Authenticator, name func(bool)) {
	t.Helper()
	write := func(named bool) {
		text := strings.ReplaceAll(open, "RULE", map[bool]string{true: rule}[named])
		require.NoError(t, os.WriteFile(*path, []byte(strings.ReplaceAll(text, "HASH", hashOfPw)), 0o600))
	}
	write(false)
	cfg.NoWatch = true
	a, err := file.New(cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, a.Close()) })
	return a, func(named bool) {
		write(named)
		require.NoError(t, a.Reload())
	}
}

func usersFile(t *testing.T, filters bool, open, rule string) (*file.Authenticator, func(bool)) {
	t.Helper()
	cfg := file.Config{Path: filepath.Join(t.TempDir(), "users.yml"), FilterOnDelivery: filters}
	return rewritable(t, cfg, &cfg.Path, open, rule)
}

func passwordFile(t *testing.T, users ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "passwords")
	require.NoError(t, os.WriteFile(path, []byte(strings.Join(users, ":"+hashOfPw+"\n")+":"+hashOfPw), 0o600))
	return path
}

func aclFile(t *testing.T, strict bool) (*file.Authenticator, func(bool)) {
	t.Helper()
	cfg := file.Config{
		MosquittoPasswords: passwordFile(t, "backend", "device"), StrictACL: strict,
		MosquittoACL: filepath.Join(t.TempDir(), "acl"),
	}
	return rewritable(t, cfg, &cfg.MosquittoACL, "pattern read jobs/#\nuser backend\nRULE\n", "topic read "+workers)
}

const (
	commonRules = "rules: [{allow: subscribe, topic: jobs/#}]\n"
	onlyBackend = commonRules + "users:\n  backend: {password: HASH, rules: [RULE]}\n"
	bothUsers   = onlyBackend + "  device: {password: HASH}\n"
	yamlRule    = "{allow: subscribe, topic: " + workers + "}"
)

// onlyDevice accepts the device, and has no rules.
type onlyDevice struct{}

func (onlyDevice) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	if c.UserName != "device" {
		return nil, errors.New("unknown")
	}
	return &shoal.Principal{Name: c.UserName}, nil
}

// allowsAll is the Authorizer of an application.
type allowsAll struct{ onlyDevice }

func (allowsAll) Authorize(context.Context, *shoal.AccessRequest) error { return nil }

func TestRuleClosesAGroupForAllOtherClients(t *testing.T) {
	type sourceOf func(t *testing.T) (a shoal.Authenticator, name func(bool))
	ofFile := func(filters bool, open string) sourceOf {
		return func(t *testing.T) (shoal.Authenticator, func(bool)) { return usersFile(t, filters, open, yamlRule) }
	}
	beside := func(other func(t *testing.T) shoal.Authenticator) sourceOf {
		return func(t *testing.T) (shoal.Authenticator, func(bool)) {
			a, name := usersFile(t, false, onlyBackend, yamlRule)
			return auth.First(other(t), auth.All(a)), name
		}
	}
	for name, create := range map[string]sourceOf{
		"rule of a user":        ofFile(false, bothUsers),
		"filtering on delivery": ofFile(true, bothUsers),
		"rule of a user group": ofFile(false, commonRules+"groups: {g: {rules: [RULE]}}\n"+
			"users: {backend: {password: HASH, groups: [g]}, device: {password: HASH}}"),
		"acl_file":        func(t *testing.T) (shoal.Authenticator, func(bool)) { return aclFile(t, false) },
		"strict acl_file": func(t *testing.T) (shoal.Authenticator, func(bool)) { return aclFile(t, true) },
		"All": func(t *testing.T) (shoal.Authenticator, func(bool)) {
			a, name := usersFile(t, false, bothUsers, yamlRule)
			other, _ := usersFile(t, false, bothUsers, "")
			return auth.All(other, a), name
		},
		"First with a member without rules": beside(func(*testing.T) shoal.Authenticator { return onlyDevice{} }),
		"First with other rules": beside(func(t *testing.T) shoal.Authenticator {
			a, _ := usersFile(t, true, commonRules+"users: {device: {password: HASH}}", "")
			return a
		}),
		"First with a password_file alone": beside(func(t *testing.T) shoal.Authenticator {
			a, err := file.New(file.Config{MosquittoPasswords: passwordFile(t, "device"), NoWatch: true})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, a.Close()) })
			return a
		}),
		"behind a blacklist that allows all": func(t *testing.T) (shoal.Authenticator, func(bool)) {
			a, name := usersFile(t, false, bothUsers, yamlRule)
			path := filepath.Join(t.TempDir(), "blacklist.yml")
			require.NoError(t, os.WriteFile(path, []byte("acl: [{filters: {'#': 3}}]"), 0o600))
			l, err := file.NewLedger(file.LedgerConfig{Path: path, Next: a, NoWatch: true})
			require.NoError(t, err)
			return l, name
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, nameGroup := create(t)
				s := newSite(t, a)
				checkClosing(s, func(named bool) {
					nameGroup(named)
					s.b.InvalidateAuthorization()
				})
			})
		})
	}
	for name, cfg := range map[string]builtin.Config{"built-in users": {}, "built-in users, filtering": {FilterOnDelivery: true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				users, err := builtin.New(cfg)
				require.NoError(t, err)
				t.Cleanup(func() { require.NoError(t, users.Close()) })
				s := newSite(t, users)
				users.Attach(s.b)
				load := func(named bool) {
					text := strings.NewReplacer("HASH", hashOfPw, "RULE", map[bool]string{true: yamlRule}[named]).Replace(bothUsers)
					_, err := users.Import(t.Context(), builtin.ImportOptions{Existing: builtin.UpdateExisting},
						builtin.File{Data: []byte(text)})
					require.NoError(t, err)
				}
				load(false)
				checkClosing(s, load)
			})
		})
	}
}

func checkClosing(s *site, name func(bool)) {
	t := s.t
	device := s.connect("device")
	device.Subscribe(1, workers, "jobs/own")
	device.Disconnect()
	require.Equal(t, 5, s.publish("jobs/1", 5), "the device takes them")

	name(true)
	time.Sleep(time.Second)
	require.Equal(t, 6, s.publish("jobs/1", 6), "the absent member is suspended")

	backend := s.connect("backend")
	backend.Subscribe(1, workers)
	assert.False(t, backend.MaySubscribe("$share/workers/#"), "the rule does not cover that")
	device = s.connect("device")
	require.Equal(t, 5, backend.Count(time.Second), "the device gives back what it had taken")
	require.Zero(t, device.Count(time.Second))
	for _, filter := range []string{"$share/workers/jobs/own", "$share/workers/#", "$share/workers/" + workers} {
		assert.False(t, device.MaySubscribe(filter), filter)
	}
	assert.True(t, device.MaySubscribe("$share/others/jobs/own"))
	require.Equal(t, 4, s.publish("jobs/1", 4))
	require.Equal(t, 4, backend.Count(time.Second))
	require.Zero(t, device.Count(time.Second))

	name(false)
	time.Sleep(time.Second)
	require.Equal(t, 4, s.publish("jobs/1", 4))
	require.Equal(t, 2, device.Count(time.Second), "it is a member again")
}

// database is a source that tells the rules of one user at a time.
type database struct{ down bool }

func (*database) User(context.Context, *source.Query) (*source.User, error) {
	return &source.User{Verified: true}, nil
}

func (d *database) Rules(_ context.Context, s *source.Subject) (*acl.List, error) {
	switch {
	case d.down:
		return nil, errors.New("down")
	case s.Name == "backend":
		return acl.Compile(acl.DenyWins, []acl.Rule{{Effect: acl.Allow, Filter: workers}})
	}
	return nil, nil
}

// service is a source that is asked about each topic, and knows nothing of groups but one filter.
type service struct{ database }

func (*service) Judge(_ context.Context, s *source.Subject, r *shoal.AccessRequest) (acl.Decision, error) {
	if strings.HasPrefix(r.Topic, "jobs/") || s.Name == "backend" && r.Topic == workers {
		return acl.Allowed, nil
	}
	return acl.NoMatch, nil
}

func TestCommonRuleClosesAGroupOfASourceThatKnowsOneUserAtATime(t *testing.T) {
	for name, users := range map[string]source.Source{"rules": new(database), "judge": new(service)} {
		for _, closed := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				cfg := source.Config{AllowUnmatched: true, FilterOnDelivery: true, WhenDown: source.Allow, TTL: -1}
				if closed {
					cfg.Everybody = []acl.Rule{{Effect: acl.Deny, Actions: acl.Subscribe, Filter: "$share/workers"}}
				}
				a, err := source.New(users, cfg)
				require.NoError(t, err)
				t.Cleanup(func() { require.NoError(t, a.Close()) })
				s := newSite(t, a)
				assert.True(t, s.connect("backend").MaySubscribe(workers), name)
				device := s.connect("device")
				assert.Equal(t, !closed, device.MaySubscribe(workers), name)
				assert.True(t, device.MaySubscribe("$share/others/jobs/#"), name)
				if d, ok := users.(*database); ok {
					d.down = true
					assert.Equal(t, !closed, device.MaySubscribe(workers), "while the source is down")
					d.down = false
				}
			})
		}
	}
}

func TestEachTenantHasItsOwnGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, name := usersFile(t, false, commonRules+`users:
  backend: {password: HASH, tenant: acme, rules: [`+yamlRule+`]}
  device: {password: HASH, tenant: acme}
  root: {password: HASH, tenant: acme, superuser: true}
  other: {password: HASH, tenant: beta}
  outside: {password: HASH}
groups: {unused: {rules: [RULE]}}`, yamlRule)
		s := newSite(t, auth.First(a))
		joins := func() (users []string) {
			for _, user := range []string{"backend", "device", "root", "other", "outside"} {
				if s.connect(user).MaySubscribe(workers) {
					users = append(users, user)
				}
			}
			return users
		}
		assert.Equal(t, []string{"backend", "root", "other", "outside"}, joins())
		name(true) // a group of users belongs to no tenant
		assert.Equal(t, []string{"backend", "root"}, joins())
	})
}

func TestAuthorizerOfTheProgramAndGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		assert.False(t, newSite(t, allowsAll{}, "group:workers").warnsOf("group:workers"), "it may look at the group")
		assert.True(t, newSite(t, onlyDevice{}, "group:workers").warnsOf("group:workers"))
		a, name := usersFile(t, false, onlyBackend, yamlRule)
		name(true)
		assert.False(t, newSite(t, auth.First(allowsAll{}, a)).connect("device").MaySubscribe(workers))
	})
}

func TestStatusWarnsOfAClientIDThatAnybodyMayTake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		assert.False(t, newSite(t, onlyDevice{}, "client:backend").warnsOf("client:backend"))
		for _, options := range [][]shoal.Option{
			{shoal.WithAnonymous()}, {shoal.WithAuthenticator(onlyDevice{}), shoal.WithSessionsOfAnyPrincipal()},
		} {
			b, err := shoal.New(append(options, shoal.WithRefuseWhenFull("client:backend"))...)
			require.NoError(t, err)
			require.NoError(t, b.Start(t.Context()))
			assert.True(t, (&site{t, b}).warnsOf("client:backend"))
			require.NoError(t, b.Shutdown(t.Context()))
		}
	})
}
