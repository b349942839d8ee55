package builtin_test

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// rig is a broker with built-in users.
type rig struct {
	*builtin.Users
	t testing.TB
	b *shoal.Broker
}

func start(t testing.TB, cfg builtin.Config, options ...shoal.Option) *rig {
	t.Helper()
	u, err := builtin.New(cfg)
	require.NoError(t, err)
	b, err := shoal.New(append(options, shoal.WithAuthenticator(u))...)
	require.NoError(t, err)
	u.Attach(b)
	r := &rig{u, t, b}
	t.Cleanup(r.stop)
	require.NoError(t, b.Start(t.Context()))
	return r
}

func (r *rig) stop() {
	require.NoError(r.t, r.b.Shutdown(context.Background()))
	require.NoError(r.t, r.Close())
}

func rules(t testing.TB, text string) []acl.Rule {
	t.Helper()
	all, err := builtin.ParseRules(text)
	require.NoError(t, err)
	return all
}

// create creates a user, and returns its generated password.
func (r *rig) create(u builtin.User) string {
	r.t.Helper()
	_, generated, err := r.Create(r.t.Context(), u, "")
	require.NoError(r.t, err)
	return generated
}

func (r *rig) edit(name string, fn func(u *builtin.User)) {
	r.t.Helper()
	u, err := r.Get(r.t.Context(), name)
	require.NoError(r.t, err)
	fn(&u)
	_, err = r.Update(r.t.Context(), u)
	require.NoError(r.t, err)
}

func (r *rig) try(name, password string) (*mqtttest.Client, packets.ReasonCode) {
	r.t.Helper()
	conn, err := r.b.Dial(r.t.Context())
	require.NoError(r.t, err)
	c := mqtttest.New(r.t, conn, packets.V5)
	p := &packets.Connect{CleanStart: true}
	if name != "" {
		p.UserName = packets.Some(name)
		p.Password = []byte(password)
	}
	return c, c.TryConnect(p).ReasonCode
}

func (r *rig) connect(name, password string) *mqtttest.Client {
	r.t.Helper()
	c, code := r.try(name, password)
	require.Equal(r.t, packets.Success, code, name)
	return c
}

func (r *rig) refuses(name, password string) {
	r.t.Helper()
	_, code := r.try(name, password)
	require.Contains(r.t, []packets.ReasonCode{packets.BadUserNameOrPassword, packets.NotAuthorized},
		code, name)
}

func (r *rig) names(o builtin.ListOptions) (names []string) {
	r.t.Helper()
	for {
		users, next, err := r.List(r.t.Context(), o)
		require.NoError(r.t, err)
		for _, u := range users {
			names = append(names, u.Name)
		}
		o.After = next
		if next == "" {
			return names
		}
	}
}

func TestWithoutUsersNobodyConnects(t *testing.T) {
	r := start(t, builtin.Config{})
	r.refuses("", "")
	r.refuses("ann", "")
	r.refuses("ann", "pw")
	r.refuses(strings.Repeat("n", 5000), "pw")

	alone, err := builtin.New(builtin.Config{})
	require.NoError(t, err)
	_, err = alone.Authenticate(t.Context(), &shoal.Credentials{UserName: "ann"})
	require.ErrorContains(t, err, "Attach")
	require.NoError(t, alone.Close())
}

func TestPasswords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		r := start(t, builtin.Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
		generated := r.create(builtin.User{Name: "device"})
		require.Regexp(t, `^P[A-Z2-7]{26,}$`, generated)
		_, none, err := r.Create(builtin.By(t.Context(), "olga"), builtin.User{Name: "ann"}, "chosen")
		require.NoError(t, err)
		require.Empty(t, none)
		r.connect("device", generated)
		r.connect("ann", "chosen")
		r.refuses("device", "chosen")
		r.refuses("device", "")
		require.Regexp(t, `^# .*\nann:\$argon2id\$.*\ndevice:\$6\$.*\n$`,
			r.export(builtin.MosquittoPasswords, true))
		require.Contains(t, log.String(), `change=create by=olga of="the user \"ann\""`)
		for _, secret := range []string{generated, "chosen", "$"} {
			require.NotContains(t, log.String()+r.export(builtin.YAML, false)+r.export(builtin.CSV, false),
				secret)
		}
	})
}

func TestChangesHoldForConnectedClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		ctx := t.Context()
		group, err := r.SetGroup(ctx, builtin.Group{Name: "g", Rules: rules(t, "allow both g/#")})
		require.NoError(t, err)
		policy, err := r.SetPolicy(ctx, builtin.Policy{Rules: rules(t, "allow both all/%{site}")})
		require.NoError(t, err)
		c := r.connect("ann", r.create(builtin.User{
			Name: "ann", Groups: []string{"g"}, Rules: rules(t, "allow both own/%u"),
			Attributes: map[string]string{"site": "7"},
		}))
		for topic, narrow := range map[string]func(){
			"own/ann": func() { r.edit("ann", func(u *builtin.User) { u.Rules = nil }) },
			"g/x":     func() { _, err = r.SetGroup(ctx, builtin.Group{Name: "g", Version: group.Version}) },
			"all/7":   func() { _, err = r.SetPolicy(ctx, builtin.Policy{Version: policy.Version}) },
		} {
			c.Subscribe(0, topic)
			require.Equal(t, packets.Success, c.Publish(1, topic, "before"))
			c.ExpectPublish(topic, "before")
			narrow()
			require.NoError(t, err)
			require.NoError(t, r.b.Publish(ctx, shoal.Message{TopicName: topic, QoS: 1}))
			require.Equal(t, packets.NotAuthorized, c.Publish(1, topic, "after"), topic)
			c.ExpectQuiet()
		}
		r.edit("ann", func(u *builtin.User) { u.Superuser = true })
		require.False(t, c.Publish(1, "g/x", "wider").IsError())
	})
}

func TestChangesDisconnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		ctx := t.Context()
		bystander := r.connect("bystander", r.create(builtin.User{Name: "bystander"}))
		for name, change := range map[string]func(name string){
			"deleted":  func(n string) { require.NoError(t, r.Delete(ctx, n, shoal.AnyVersion)) },
			"disabled": func(n string) { r.edit(n, func(u *builtin.User) { u.Disabled = true }) },
			"mount":    func(n string) { r.edit(n, func(u *builtin.User) { u.MountPoint = "m" }) },
			"password": func(n string) {
				_, generated, err := r.SetPassword(ctx, n, shoal.AnyVersion, "")
				require.NoError(t, err)
				r.connect(n, generated)
			},
		} {
			password := r.create(builtin.User{Name: name})
			c := r.connect(name, password)
			change(name)
			require.Contains(t, fmt.Sprint(c.ExpectDisconnect(packets.NotAuthorized).Properties), name)
			if name != "mount" {
				r.refuses(name, password)
			}
		}
		bystander.ExpectQuiet()
	})
}

func TestAnonymousClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		p, err := r.SetPolicy(t.Context(),
			builtin.Policy{Anonymous: true, AnonymousRules: rules(t, "allow subscribe news")})
		require.NoError(t, err)
		c := r.connect("", "")
		require.True(t, c.MaySubscribe("news"))
		require.False(t, c.MaySubscribe("other"))
		r.refuses("unknown", "pw")
		_, err = r.SetPolicy(t.Context(), builtin.Policy{Version: p.Version})
		require.NoError(t, err)
		c.ExpectDisconnect(packets.NotAuthorized)
	})
}

func TestOnlyChangesOfUsedRecordsCheckTheConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		r.connect("ann", r.create(builtin.User{Name: "ann"}))
		var checks atomic.Int32
		r.OnInvalidate(func() { checks.Add(1) })
		r.create(builtin.User{Name: "away"})
		r.edit("away", func(u *builtin.User) { u.Disabled = true })
		r.mustImport(builtin.ImportOptions{Passwords: new(bytes.Buffer)}, devices(0, 10_001))
		require.Zero(t, checks.Load())
		r.edit("ann", func(u *builtin.User) { u.Superuser = true })
		require.EqualValues(t, 1, checks.Load())
	})
}

// The will of a client whose node has failed is authorized by the name alone.
func TestRightsWithoutALogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		r.create(builtin.User{Name: "root", Superuser: true})
		r.create(builtin.User{Name: "off", Superuser: true, Disabled: true})
		r.create(builtin.User{
			Name: "ann", Rules: rules(t, "allow publish %{site}/will"),
			Attributes: map[string]string{"site": "s7"},
		})
		for name, allowed := range map[string]bool{"root": true, "ann": true, "off": false, "x": false} {
			err := r.Authorize(t.Context(), &shoal.AccessRequest{
				Principal: &shoal.Principal{Name: name}, Action: shoal.ActionPublish, Topic: "s7/will",
			})
			require.Equal(t, allowed, err == nil, name)
		}
	})
}

// The server replaces its Users when a reload changes their settings.
func TestSuccessorFollowsChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		password := r.create(builtin.User{Name: "ann", Rules: rules(t, "allow both a")})
		p, err := r.Authenticate(t.Context(),
			&shoal.Credentials{UserName: "ann", Password: []byte(password)})
		require.NoError(t, err)
		next, err := builtin.New(builtin.Config{})
		require.NoError(t, err)
		defer func() { require.NoError(t, next.Close()) }()
		next.Attach(r.b)
		_, err = next.Get(t.Context(), "ann") // it watches now
		require.NoError(t, err)
		require.NoError(t, next.Review(t.Context(), p))
		request := &shoal.AccessRequest{Principal: p, Action: shoal.ActionPublish, Topic: "a"}
		require.NoError(t, next.Authorize(t.Context(), request))
		r.edit("ann", func(u *builtin.User) { u.Rules = nil })
		require.Error(t, next.Authorize(t.Context(), request))
	})
}

func TestEditorsDoNotOverwriteEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		ctx := t.Context()
		u, _, err := r.Create(ctx, builtin.User{Name: "ann"}, "")
		require.NoError(t, err)
		errs := make([]error, 8)
		var editors sync.WaitGroup
		for i := range errs {
			editors.Go(func() { _, errs[i] = r.Update(ctx, u) })
		}
		editors.Wait()
		won := 0
		for _, err := range errs {
			if err == nil {
				won++
			} else {
				require.ErrorIs(t, err, shoal.ErrConflict)
			}
		}
		require.Equal(t, 1, won)
		require.ErrorIs(t, r.Delete(ctx, "ann", u.Version), shoal.ErrConflict)
		_, _, err = r.SetPassword(ctx, "ann", u.Version, "")
		require.ErrorIs(t, err, shoal.ErrConflict)
		_, _, err = r.Create(ctx, u, "")
		require.ErrorIs(t, err, fs.ErrExist)
		_, err = r.Update(ctx, builtin.User{Name: "new"})
		require.ErrorIs(t, err, fs.ErrInvalid)
		_, err = r.Update(ctx, builtin.User{Name: "new", Version: shoal.AnyVersion})
		require.ErrorIs(t, err, fs.ErrNotExist)
		_, err = r.SetPolicy(ctx, builtin.Policy{})
		require.NoError(t, err)
		_, err = r.SetPolicy(ctx, builtin.Policy{})
		require.ErrorIs(t, err, shoal.ErrConflict)
	})
}

func TestInvalidUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		for want, u := range map[string]builtin.User{
			"name is empty":      {},
			"more than 256":      {Name: strings.Repeat("n", 2000)},
			"U+000A":             {Name: "a\nb"},
			"ends with a space":  {Name: "a "},
			"not in UTF-8":       {Name: "\xff"},
			`"g" does not exist`: {Name: "a", Groups: []string{"g"}},
			"rule 1":             {Name: "a", Rules: []acl.Rule{{Filter: "a/#/b"}}},
			"QoS is 9":           {Name: "a", Rules: []acl.Rule{{Filter: "a", QoS: []packets.QoS{9}}}},
			"mount point":        {Name: "a", MountPoint: "a/+"},
			"100 groups":         {Name: "a", Groups: make([]string, 101)},
		} {
			_, _, err := r.Create(t.Context(), u, "")
			require.ErrorIs(t, err, fs.ErrInvalid, want)
			require.ErrorContains(t, err, want)
		}
		require.Empty(t, r.names(builtin.ListOptions{}))
	})
}

func TestListAndGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		ctx := t.Context()
		g, err := r.SetGroup(ctx, builtin.Group{Name: "g"})
		require.NoError(t, err)
		for _, name := range []string{"Ann", "bob", "hannah"} {
			r.create(builtin.User{Name: name})
		}
		r.create(builtin.User{Name: "bo", Groups: []string{"g"}})
		require.Equal(t, []string{"Ann", "bo", "bob", "hannah"}, r.names(builtin.ListOptions{Limit: 1}))
		require.Equal(t, []string{"Ann", "hannah"}, r.names(builtin.ListOptions{Search: "aN", Limit: 1}))
		require.Equal(t, []string{"bo", "bob"}, r.names(builtin.ListOptions{Prefix: "bo"}))
		require.Equal(t, []string{"bo"}, r.names(builtin.ListOptions{Group: "g"}))
		require.ErrorContains(t, r.DeleteGroup(ctx, "g", g.Version), `members, such as the user "bo"`)
		r.edit("bo", func(u *builtin.User) { u.Groups = nil })
		require.NoError(t, r.DeleteGroup(ctx, "g", g.Version))
		groups, _, err := r.Groups(ctx, builtin.ListOptions{})
		require.NoError(t, err)
		require.Empty(t, groups)
	})
}

// A group may have denied what other rules allow.
func TestMemberOfAMissingGroupMayDoNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		_, err := r.SetGroup(t.Context(), builtin.Group{Name: "g"})
		require.NoError(t, err)
		c := r.connect("ann", r.create(builtin.User{
			Name: "ann", Groups: []string{"g"}, Rules: rules(t, "allow both #"),
		}))
		require.NoError(t, r.b.Table("shoal.users").Delete(t.Context(), "g/g", shoal.AnyVersion))
		require.Equal(t, packets.NotAuthorized, c.Publish(1, "a", ""))
	})
}

func TestExplainAgreesWithTheBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, builtin.Config{})
		ctx := t.Context()
		_, err := r.SetGroup(ctx, builtin.Group{Name: "g", Rules: rules(t, "deny publish m/a/#")})
		require.NoError(t, err)
		c := r.connect("ann", r.create(builtin.User{
			Name: "ann", Groups: []string{"g"}, MountPoint: "m",
			Rules: rules(t, "allow both m/+/+; allow publish m/a/%u; allow publish m/%c"),
		}))
		for _, tc := range []struct {
			order         acl.Order
			topic, reason string
		}{
			{acl.DenyWins, "a/ann", `the group "g" has the rule: deny publish m/a/#`},
			{acl.DenyWins, "b/c", `the user "ann" has the rule: allow both m/+/+`},
			{acl.DenyWins, "all/the/way", "the policy has the rule: allow publish m/all/#"},
			{acl.DenyWins, "b", "no rule allows it; rules with %c"},
			{acl.AsWritten, "a/ann", "allow both m/+/+"},
			{acl.LongestWins, "a/ann", "allow publish m/a/%u"},
		} {
			_, err := r.SetPolicy(ctx, builtin.Policy{
				Order: tc.order, Rules: rules(t, "allow publish m/all/#"), Version: shoal.AnyVersion,
			})
			require.NoError(t, err)
			v, err := r.Explain(ctx, "ann",
				shoal.AccessRequest{Action: shoal.ActionPublish, Topic: tc.topic, QoS: 1})
			require.NoError(t, err)
			require.Contains(t, v.Reason, tc.reason)
			require.Equal(t, "m/"+tc.topic, v.Topic)
			require.Equal(t, !c.Publish(1, tc.topic, "").IsError(), v.Allowed, tc)
		}
		shared := shoal.AccessRequest{Action: shoal.ActionSubscribe, Topic: "$share/s/x/y"}
		v, err := r.Explain(ctx, "ann", shared)
		require.NoError(t, err)
		require.True(t, v.Allowed && c.MaySubscribe(shared.Topic))
		v, err = r.Explain(ctx, "ann",
			shoal.AccessRequest{Action: shoal.ActionSubscribe, Topic: "$stream/s/$last=1/x"})
		require.NoError(t, err)
		require.Equal(t, "m/$stream/s/x", v.Topic, "rules do not see the start")
		_, err = r.Explain(ctx, "nobody", shared)
		require.ErrorIs(t, err, fs.ErrNotExist)
		_, err = r.Explain(ctx, "ann", shoal.AccessRequest{Action: shoal.ActionPublish, Topic: "a/#"})
		require.ErrorIs(t, err, fs.ErrInvalid)
	})
}

func TestFirstUsersComeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "first.csv")
		require.NoError(t, os.WriteFile(path,
			[]byte("name,password_hash\nann,"+pwHash+"\nbob,"+pwHash+"\ncat,"+pwHash), 0o600))
		cfg := builtin.Config{FirstUsers: []string{path}}
		store := memory.New()
		r := start(t, cfg, shoal.WithStorage(store))
		r.connect("ann", "pw")
		require.NoError(t, r.Delete(t.Context(), "ann", shoal.AnyVersion))
		require.NoError(t, r.Delete(t.Context(), "cat", shoal.AnyVersion))
		r.edit("bob", func(u *builtin.User) { u.Disabled = true })
		again := r.create(builtin.User{Name: "cat"})
		var backup bytes.Buffer
		_, err := r.b.Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		r.stop()

		restarted, restored := start(t, cfg, shoal.WithStorage(store)), start(t, cfg)
		gone := restored.connect("ann", "pw")
		_, err = restored.b.Restore(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		gone.ExpectDisconnect(packets.NotAuthorized)
		for _, r := range []*rig{restarted, restored} {
			require.Equal(t, []string{"bob", "cat"}, r.names(builtin.ListOptions{}))
			r.refuses("ann", "pw")
			r.refuses("bob", "pw")
			r.connect("cat", again)
		}

		require.NoError(t, os.WriteFile(path, []byte("name,password\nann,\n"), 0o600))
		_, err = builtin.New(cfg)
		require.ErrorContains(t, err, `first.csv:2: the user "ann" has no password`)
	})
}

func TestRulesAsText(t *testing.T) {
	for _, text := range []string{
		"allow publish a/%u/#", "deny both qos=0,2 retain=false #", `allow subscribe "a; b"`,
		`deny publish "qos=1"`, `allow both "\"x\n"`, `allow both "'a'"`, `allow both " "`,
	} {
		all := rules(t, text+"\r\n;"+text)
		require.Len(t, all, 2)
		require.Equal(t, text, builtin.FormatRule(all[0]))
	}
	require.Equal(t, "a b/c", rules(t, " Allow\tBOTH  a b/c ")[0].Filter)
	for _, text := range []string{
		"allow a", "permit both a", "allow read a", "allow both a/#/b", "deny both a qos=1",
		"deny both qos=3 a", "deny both retain=maybe a", `deny both "a`, "deny both 'a'",
		"allow both a, deny both b", "deny both qos=1", "allow both a;b", "deny both ;",
	} {
		_, err := builtin.ParseRules(text)
		require.ErrorIs(t, err, fs.ErrInvalid, text)
	}
}
