package auth_test

import (
	"context"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth"
)

// constant gives the same answer to every question.
type constant struct{ err error }

func (c *constant) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{}, c.err
}
func (c *constant) Authorize(context.Context, *shoal.AccessRequest) error { return c.err }
func (c *constant) Review(context.Context, *shoal.Principal) error        { return c.err }
func (c *constant) UserExists(context.Context, string) (bool, error)      { return true, c.err }

func TestFirstDeniesNothingThatAFailingMemberMayAllow(t *testing.T) {
	for _, failure := range []error{shoal.ErrTryAgain, io.ErrUnexpectedEOF} {
		a := auth.First(&constant{failure}, &constant{errDenied})
		_, err := a.Authenticate(t.Context(), &shoal.Credentials{})
		require.ErrorIs(t, err, failure)
		named := &shoal.Principal{Name: "ann"}
		err = a.(shoal.Authorizer).Authorize(t.Context(), &shoal.AccessRequest{Principal: named})
		require.ErrorIs(t, err, failure)
		_, err = a.(shoal.PrincipalFinder).FindPrincipal(t.Context(), named)
		require.ErrorIs(t, err, failure)
	}
}

func TestFailingMemberOfAllHidesNoDenial(t *testing.T) {
	one, two := new(constant), new(constant)
	a := auth.All(one, two)
	p, err := a.Authenticate(t.Context(), &shoal.Credentials{})
	require.NoError(t, err)
	one.err = io.ErrUnexpectedEOF
	for answer, want := range map[error]error{nil: one.err, errDenied: errDenied} {
		two.err = answer
		require.ErrorIs(t, a.(shoal.Reviewer).Review(t.Context(), p), want)
		r := &shoal.AccessRequest{Principal: p, Action: shoal.ActionPublish}
		require.ErrorIs(t, a.(shoal.Authorizer).Authorize(t.Context(), r), want)
	}
}
