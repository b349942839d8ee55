package builtin_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/testkit/alone"
)

func TestLoginsShareTheRulesOfTheirGroup(t *testing.T) {
	if alone.Rerun(t) {
		return
	}
	r := start(t, builtin.Config{})
	var text strings.Builder
	for i := range 100 {
		fmt.Fprintf(&text, "allow both site/%d/#\n", i)
	}
	_, err := r.SetGroup(t.Context(), builtin.Group{Name: "fleet", Rules: rules(t, text.String())})
	require.NoError(t, err)
	logins := make([]shoal.Credentials, 200)
	for i := range logins {
		name := fmt.Sprint("device", i)
		_, password, err := r.Create(t.Context(), builtin.User{Name: name, Groups: []string{"fleet"}}, "")
		require.NoError(t, err)
		logins[i] = shoal.Credentials{
			ClientID: name, UserName: name, Password: []byte(password),
		}
	}
	principals := make([]*shoal.Principal, len(logins))
	before := alone.Heap(t)
	for i := range logins {
		principals[i], err = r.Authenticate(t.Context(), &logins[i])
		require.NoError(t, err)
	}
	each := (int(alone.Heap(t)) - int(before)) / len(logins)
	t.Log(each)
	require.Less(t, each, 2500)
	runtime.KeepAlive(principals)
}
