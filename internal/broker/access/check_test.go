package access

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/packets"
)

func TestANewPassEndsTheLastOne(t *testing.T) {
	var e Epoch
	e.Init(new(table.State))
	before := e.Now()
	require.False(t, e.Pass().IsRunning())
	e.Advance()
	first := e.Pass()
	require.True(t, first.IsRunning())
	require.NotEqual(t, before, e.Now())
	e.Advance()
	defer e.Pass().End()
	require.False(t, first.IsRunning())
	require.Len(t, e.Advanced(), 1)
}

func TestOnlyALaterRevocationRefusesALogin(t *testing.T) {
	user := User{Tenant: "a", Name: "ann"}
	for revoked, isRefused := range map[User]bool{
		user: true, {Name: "ann"}: true, {Tenant: "b", Name: "ann"}: false, {Name: "bob"}: false,
	} {
		var r Revocations
		mark := r.Mark()
		r.Add(revoked, time.Minute)
		require.Equal(t, isRefused, r.Check(user, mark) != nil, revoked)
		require.NoError(t, r.Check(user, r.Mark()))
	}
}

func TestAFailureLastsUntilTheAuthenticatorDecides(t *testing.T) {
	var l checkTracker
	for i, step := range []struct {
		err   error
		fails bool
	}{
		{&errs.Error{ReasonCode: packets.ServerUnavailable}, true},
		{&errs.Error{ReasonCode: packets.ServerBusy}, true},
		{NotAsked(&errs.Error{ReasonCode: packets.NotAuthorized}), true},
		{&errs.Error{ReasonCode: packets.NotAuthorized}, false},
	} {
		require.Error(t, l.Result(t.Context(), step.err, slog.New(slog.DiscardHandler)))
		require.Equal(t, step.fails, l.Failure() != nil, i)
	}
}
