package source_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/growth"
	"github.com/shoalmq/shoal/packets"
)

func TestAnswersAreCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPlace()
		a := open(t, p, source.Config{TTL: time.Minute, NegativeTTL: 5 * time.Second})
		for range 10 {
			who := authtest.Login(t, a, ann)
			require.NoError(t, a.Authorize(t.Context(), publish(who, "a/ann/x")))
			_, err := a.Authenticate(t.Context(), user(authtest.User, "wrong"))
			authtest.RequireCode(t, packets.BadUserNameOrPassword, err)
			_, err = a.Authenticate(t.Context(), user("nobody", "x"))
			authtest.RequireCode(t, packets.BadUserNameOrPassword, err)
		}
		require.EqualValues(t, 2, p.users_.Load(), "ann and nobody")
		require.EqualValues(t, 1, p.rules_.Load())
		time.Sleep(6 * time.Second)
		_, err := a.Authenticate(t.Context(), user("nobody", "x"))
		require.Error(t, err)
		authtest.Login(t, a, ann)
		require.EqualValues(t, 3, p.users_.Load(), "nobody is forgotten sooner")
		time.Sleep(time.Minute)
		who := authtest.Login(t, a, ann)
		require.NoError(t, a.Authorize(t.Context(), publish(who, "a/ann/x")))
		require.EqualValues(t, 4, p.users_.Load())
		require.EqualValues(t, 2, p.rules_.Load())

		s := a.Stats()
		require.EqualValues(t, 6, s.Questions)
		require.EqualValues(t, 12, s.Logins)
		require.EqualValues(t, 10, s.BadPasswords)
		require.EqualValues(t, 11, s.UnknownUsers)
		require.EqualValues(t, 11, s.Allowed)
		require.Positive(t, s.Hits)
		require.Equal(t, s.Questions, s.Misses)
	})
}

func TestCacheIsBounded(t *testing.T) {
	p := newPlace()
	a := open(t, p, source.Config{Entries: 10})
	for i := range 100 {
		_, _ = a.Authenticate(t.Context(), user(fmt.Sprint("nobody", i), "x"))
		_ = a.Authorize(t.Context(), publish(&shoal.Principal{Name: fmt.Sprint("nobody", i)}, "x"))
	}
	require.Equal(t, 20, a.Stats().Entries)
	require.EqualValues(t, 180, a.Stats().Evicted)
	asked := p.users_.Load()
	authtest.Login(t, a, ann)
	for i := range 50 { // what is used stays
		_, _ = a.Authenticate(t.Context(), user(fmt.Sprint("other", i), "x"))
		authtest.Login(t, a, ann)
	}
	require.Equal(t, asked+51, p.users_.Load())
}

func TestInvalidate(t *testing.T) {
	p := newPlace()
	a := open(t, p, source.Config{})
	heard := 0
	a.OnInvalidate(func() { heard++ })
	who := authtest.Login(t, a, ann)
	authtest.Login(t, a, user(authtest.PlainUser, authtest.PlainPassword))
	require.NoError(t, a.Authorize(t.Context(), publish(who, "a/ann/x")))
	p.set(func() {
		p.users[authtest.User] = source.User{Hash: "changed"}
		p.rules[authtest.User] = nil
	})
	authtest.Login(t, a, ann)
	require.NoError(t, a.Authorize(t.Context(), publish(who, "a/ann/x")))
	a.Invalidate(authtest.PlainUser)
	authtest.Login(t, a, ann)
	a.Invalidate(authtest.User)
	_, err := a.Authenticate(t.Context(), ann)
	authtest.RequireCode(t, packets.BadUserNameOrPassword, err)
	authtest.RequireCode(t, packets.NotAuthorized,
		a.Authorize(t.Context(), publish(who, "a/ann/x")))
	require.Equal(t, 2, heard)
	p.set(func() {
		p.users[authtest.User] = source.User{Hash: authtest.Password}
		p.rules[authtest.User] = authtest.Rules()
	})
	a.InvalidateAll()
	require.NoError(t, a.Authorize(t.Context(), publish(who, "a/ann/x")))
	require.Equal(t, 3, heard)
}

// TestInvalidateMeetsAnswersOnTheirWay checks that the answer to a query is not cached if there was
// an invalidation in the meantime.
func TestInvalidateMeetsAnswersOnTheirWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPlace()
		p.delay = time.Second
		a := open(t, p, source.Config{})
		go func() { _, _ = a.Authenticate(t.Context(), ann) }()
		time.Sleep(500 * time.Millisecond)
		a.Invalidate(authtest.User)
		time.Sleep(time.Second)
		require.EqualValues(t, 1, p.users_.Load())
		require.Zero(t, a.Stats().Entries)
		authtest.Login(t, a, ann)
		require.EqualValues(t, 2, p.users_.Load())
	})
}

func TestInvalidateSearchesNoOtherAnswers(t *testing.T) {
	growth.Linear(t, 50, func(n int) func() {
		p := newPlace()
		a := open(t, p, source.Config{Entries: n})
		for i := range n {
			name := fmt.Sprint("user", i)
			p.set(func() { p.users[name] = source.User{Hash: "secret"} })
			_ = a.Authorize(t.Context(), publish(authtest.Login(t, a, user(name, "secret")), "x"))
		}
		return func() {
			for i := range n {
				a.Invalidate(fmt.Sprint("user", i))
			}
			require.Zero(t, a.Stats().Entries)
		}
	})
}

// TestInvalidateFindsEachAnswerOfAUser has logins that the source all gives one name. Some of the
// answers leave the cache before, from each place in the order of their arrival.
func TestInvalidateFindsEachAnswerOfAUser(t *testing.T) {
	p := newPlace()
	a := open(t, p, source.Config{Entries: 6})
	authtest.Login(t, a, ann)
	for i := range 8 {
		token := fmt.Sprint("token", i)
		p.set(func() { p.users[token] = source.User{Name: "owner", Hash: "secret"} })
		authtest.Login(t, a, user(token, "secret"))
		authtest.Login(t, a, ann) // so that her answer is not evicted
	}
	for i, token := range []string{"token5", "token7", "token3"} {
		a.Invalidate(token)
		require.Len(t, a.CacheKeys(), 5-i)
	}
	a.Invalidate("owner")
	require.Len(t, a.CacheKeys(), 1)
	a.Invalidate(authtest.User)
	require.Empty(t, a.CacheKeys())
	require.Zero(t, a.CachedNames())
}

// TestPasswordsAreNotInMemory checks that neither the keys nor the values of the cache contain a
// password.
func TestPasswordsAreNotInMemory(t *testing.T) {
	p := newPlace()
	stored, err := password.Make(password.Mosquitto, []byte(authtest.Password))
	require.NoError(t, err)
	p.users[authtest.User] = source.User{Hash: stored}
	p.users["verified"] = source.User{Verified: true}
	a := openHashed(t, p, source.Config{})
	authtest.Login(t, a, ann)
	authtest.Login(t, a, user("verified", authtest.Password))
	_, err = a.Authenticate(t.Context(), user("verified", "other"))
	require.NoError(t, err, "as the source says")
	require.EqualValues(t, 3, p.users_.Load(),
		"what the source verified is cached for that password only")
	for _, key := range a.CacheKeys() {
		require.NotContains(t, key, authtest.Password)
		require.NotContains(t, key, "other")
	}
}

// TestSlowHashIsComputedOnce checks that the slow hash of a correct password is computed only once,
// and that of a wrong one each time.
func TestSlowHashIsComputedOnce(t *testing.T) {
	p := newPlace()
	stored, err := password.Make(password.Bcrypt, []byte(authtest.Password))
	require.NoError(t, err)
	p.users[authtest.User] = source.User{Hash: stored}
	l := password.NewLimiter(1)
	a := openHashed(t, p, source.Config{Limiter: l})
	for range 5 {
		authtest.Login(t, a, ann)
	}
	require.EqualValues(t, 1, l.Stats().Verified)
	for range 2 {
		_, err = a.Authenticate(t.Context(), user(authtest.User, "wrong"))
		authtest.RequireCode(t, packets.BadUserNameOrPassword, err)
	}
	require.EqualValues(t, 3, l.Stats().Verified)
	_, err = a.Authenticate(t.Context(), user("nobody", "x"))
	authtest.RequireCode(t, packets.BadUserNameOrPassword, err)
	require.EqualValues(t, 4, l.Stats().Verified,
		"an unknown user takes as long as a wrong password")
}
