package source_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/packets"
)

// TestReview checks which changes of a user disconnect its clients. All other changes take effect
// on connected clients.
func TestReview(t *testing.T) {
	was := source.User{
		Hash: authtest.Password, Superuser: true, MountPoint: "m",
		Attributes: map[string]string{"tenant": "t1"},
	}
	for name, tc := range map[string]struct {
		change func(u *source.User)
		reason string // empty: the client stays
		topic  string // that it may publish to then
	}{
		"nothing":          {func(*source.User) {}, "", "any"},
		"another password": {func(u *source.User) { u.Hash = "other" }, "password", ""},
		"another salt":     {func(u *source.User) { u.Salt = "other" }, "password", ""},
		"disabled":         {func(u *source.User) { u.Disabled = true }, "disabled", ""},
		"expired":          {func(u *source.User) { u.Expires = time.Now() }, "expired", ""},
		"another mount":    {func(u *source.User) { u.MountPoint = "n" }, "mount point", ""},
		"no superuser": {func(u *source.User) {
			u.Superuser = false
		}, "", "t1/x"},
		"another tenant": {func(u *source.User) {
			u.Superuser = false
			u.Attributes = map[string]string{"tenant": "t2"}
		}, "", "t2/x"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPlace()
			p.users[authtest.User] = was
			a := open(t, p, source.Config{Everybody: []acl.Rule{{Effect: acl.Allow, Filter: "%{tenant}/#"}}})
			ann := authtest.Login(t, a, ann)
			require.NoError(t, a.Authorize(t.Context(), publish(ann, "any")))
			now := was
			tc.change(&now)
			p.set(func() { p.users[authtest.User] = now })
			a.Invalidate(authtest.User)
			if tc.reason != "" {
				err := a.Review(t.Context(), ann)
				authtest.RequireCode(t, packets.NotAuthorized, err)
				require.ErrorContains(t, err, tc.reason)
				require.Error(t, a.Authorize(t.Context(), publish(ann, "any")))
				require.EqualValues(t, 1, a.Stats().Revoked)
				return
			}
			require.NoError(t, a.Authorize(t.Context(), publish(ann, tc.topic)))
			require.Equal(t, tc.topic == "any", a.Authorize(t.Context(), publish(ann, "other")) == nil)
			require.NoError(t, a.Review(t.Context(), ann))
		})
	}
}

// TestRecheck checks that Config.Recheck notices changes that nobody has reported.
func TestRecheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPlace()
		a := open(t, p, source.Config{Recheck: 5 * time.Minute})
		var heard atomic.Int32
		a.OnInvalidate(func() { heard.Add(1) })
		ann := authtest.Login(t, a, ann)
		p.set(func() { delete(p.users, authtest.User) })
		time.Sleep(4 * time.Minute)
		require.NoError(t, a.Review(t.Context(), ann))
		time.Sleep(time.Minute + time.Second)
		require.EqualValues(t, 1, heard.Load())
		require.ErrorContains(t, a.Review(t.Context(), ann), "was deleted")
	})
}

// TestReviewOfClientsWithoutAQuestion checks that clients that were accepted without a query stay
// connected.
func TestReviewOfClientsWithoutAQuestion(t *testing.T) {
	a := open(t, newPlace(), source.Config{Anonymous: true})
	nobody := authtest.Login(t, a, user("", ""))
	a.InvalidateAll()
	require.NoError(t, a.Review(t.Context(), nobody))
}
