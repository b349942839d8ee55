package auth_test

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth"
)

// unchecked accepts everybody under one name, and is no shoal.UserChecker.
type unchecked struct{ name string }

func (u unchecked) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: u.name}, nil
}

// checked is unchecked with a fixed answer.
type checked struct {
	unchecked
	exists bool
	err    error
}

func (c checked) UserExists(context.Context, string) (bool, error) { return c.exists, c.err }

func TestUserIsDeletedOnlyIfTheCombinationIsSure(t *testing.T) {
	has, lacks, fails := checked{exists: true}, checked{}, checked{err: errors.New("down")}
	for name, tc := range map[string]struct {
		a       shoal.Authenticator
		deleted bool
	}{
		"First, all lack":          {auth.First(lacks, lacks), true},
		"First, one has":           {auth.First(lacks, has), false},
		"First, one fails":         {auth.First(lacks, fails), false},
		"First, one cannot know":   {auth.First(lacks, unchecked{}), false},
		"All, one lacks":           {auth.All(has, unchecked{}, lacks), true},
		"All, all have":            {auth.All(has, has), false},
		"All, one fails":           {auth.All(fails, has), false},
		"All, none can know":       {auth.All(unchecked{}, unchecked{}), false},
		"All, one has other names": {auth.All(unchecked{"certificate"}, lacks), false},
		"nested":                   {auth.All(auth.First(lacks, lacks), unchecked{}), true},
	} {
		_, err := tc.a.Authenticate(t.Context(), &shoal.Credentials{})
		require.NoError(t, err)
		c, ok := tc.a.(shoal.UserChecker)
		require.True(t, ok, name)
		exists, err := c.UserExists(t.Context(), "ann")
		require.Equal(t, tc.deleted, !exists && err == nil, name)
	}
}
