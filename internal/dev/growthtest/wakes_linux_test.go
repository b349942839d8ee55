//go:build integration

package growthtest

import (
	"fmt"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/tenants"
)

// wakeRows returns the rows for changes that arrive one by one, so that each of them wakes a
// goroutine of the broker.
func wakeRows() []row {
	return []row{
		{"go-limits-of-tenants", 200, limitsOfTenants, nil},
		{"go-users-of-a-shared-group", 400, usersOfASharedGroup, nil},
	}
}

// paced measures n calls, with a millisecond from one to the next.
func (a api) paced(n int, call func(i int) error) {
	pace := time.NewTicker(time.Millisecond)
	defer pace.Stop()
	a.each(n, func(i int) error {
		<-pace.C
		return call(i)
	})
}

// limitsOfTenants gives a limit to each of n tenants that have a history.
func limitsOfTenants(r *run, n int) {
	a, manager := r.startWithTenants(n, false)
	a.paced(n, func(i int) error {
		return manager.SetLimits(a.ctx, fmt.Sprint("t", i), tenants.Limits{QueuedBytes: 1 << 20})
	})
}

// usersOfASharedGroup creates n users, whose rules name the same shared group.
func usersOfASharedGroup(r *run, n int) {
	users, err := builtin.New(builtin.Config{})
	require.NoError(r, err)
	b, err := shoal.New(shoal.WithAuthenticator(users), shoal.WithMemoryOnly(), quiet)
	require.NoError(r, err)
	users.Attach(b)
	require.NoError(r, b.Start(r.Context()))
	rules, err := builtin.ParseRules("allow subscribe $share/workers/jobs/#")
	require.NoError(r, err)
	api{r, b, r.Context()}.each(n, func(i int) error {
		user := builtin.User{Name: fmt.Sprint("worker", i), Rules: rules}
		_, _, err := users.Create(r.Context(), user, "")
		return err
	})
	require.NoError(r, b.Shutdown(r.Context()))
	require.NoError(r, users.Close())
}
