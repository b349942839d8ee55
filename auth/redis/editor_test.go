//go:build integration

package redis_test

import (
	"context"
	"io/fs"
	"sync"
	"testing"
	"time"

	"github.com/redis/rueidis"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/redis"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

// The other users have passwords in plain text, as with the file that comqtt ships.
func TestEditor(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t)
	option := rueidis.ClientOption{InitAddress: []string{server.Addr()}, DisableCache: true}
	fill(t, option)
	raw, err := rueidis.NewClient(option)
	require.NoError(t, err)
	defer raw.Close()
	cfg := redis.Config{URL: "redis://" + server.Addr(), Source: source.Config{
		Passwords: plain, TTL: time.Hour, NegativeTTL: time.Hour,
	}}
	a := open(t, cfg)
	defer func() { require.NoError(t, a.Close()) }()
	e, err := redis.NewEditor(cfg)
	require.NoError(t, err)
	defer func() { require.NoError(t, e.Close()) }()
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	wg.Go(func() { e.Watch(ctx, a) })
	eventually := func(what string, condition func() bool) {
		t.Helper()
		require.Eventually(t, condition, timelimit.Of(30*time.Second), 5*time.Millisecond, what)
	}
	eventually("Watch subscribes", func() bool {
		channels, _ := raw.Do(ctx, raw.B().PubsubChannels().Build()).AsStrSlice()
		return len(channels) > 0
	})
	accepts := func(name, pw string) bool {
		_, err := a.Authenticate(ctx, &shoal.Credentials{
			ClientID: "c", UserName: name, HasUserName: true, Password: []byte(pw), HasPassword: true,
		})
		return err == nil
	}
	stored := func(name string) string {
		text, _ := raw.Do(ctx, raw.B().Hget().Key("comqtt:auth").Field(name).Build()).ToString()
		return text
	}

	require.False(t, accepts("new", "first secret"))
	require.NoError(t, e.AddUser(ctx, "new", "first secret", true))
	require.ErrorIs(t, e.AddUser(ctx, "new", "other", true), fs.ErrExist)
	require.ErrorIs(t, e.AddUser(ctx, "empty", "", true), fs.ErrInvalid)
	require.NotContains(t, stored("new"), "first secret")
	require.Contains(t, stored("new"), "$argon2id$")
	eventually("the cached refusal ends", func() bool { return accepts("new", "first secret") })

	allowed, err := e.ChangeUser(ctx, authtest.PlainUser, "second secret", nil)
	require.NoError(t, err)
	require.True(t, allowed)
	require.Contains(t, stored(authtest.PlainUser), `"attributes":{"tenant":"t1"}`)
	require.True(t, accepts(authtest.PlainUser, "second secret"))
	require.False(t, accepts(authtest.PlainUser, authtest.PlainPassword))
	_, err = e.ChangeUser(ctx, "new", "", new(false))
	require.NoError(t, err)
	eventually("a disabled user is refused", func() bool { return !accepts("new", "first secret") })
	_, err = e.ChangeUser(ctx, "nobody", "x", nil)
	require.ErrorIs(t, err, fs.ErrNotExist)
	_, err = e.ChangeUser(ctx, "broken", "x", nil)
	require.ErrorIs(t, err, fs.ErrInvalid)
	users, err := e.Users(ctx)
	require.NoError(t, err)
	require.Subset(t, users, map[string]bool{"new": false, "broken": false, "root": true})

	require.NoError(t, e.SetRule(ctx, "new", "a/#", 3))
	require.NoError(t, e.SetRule(ctx, "new", "b", 1))
	require.ErrorIs(t, e.SetRule(ctx, "new", "b", 4), fs.ErrInvalid)
	require.NoError(t, e.DeleteRule(ctx, "new", "b"))
	require.ErrorIs(t, e.DeleteRule(ctx, "new", "b"), fs.ErrNotExist)
	rules, err := e.Rules(ctx, "new")
	require.NoError(t, err)
	require.Equal(t, map[string]string{"a/#": "3"}, rules)
	require.NoError(t, e.DeleteUser(ctx, "new"))
	require.ErrorIs(t, e.DeleteUser(ctx, "new"), fs.ErrNotExist)
	rules, err = e.Rules(ctx, "new")
	require.NoError(t, err)
	require.Empty(t, rules)
}
