package guide

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

func fromFile(path string) (*shoal.Broker, error) {
	users, err := file.New(file.Config{Path: path})
	if err != nil {
		return nil, err // names the line, the column and the field
	}
	return shoal.New(shoal.WithListen("tcp://127.0.0.1:1883"), shoal.WithAuthenticator(users))
}

// own allows each user to subscribe only below one filter, which granted returns.
type own struct {
	granted func(user string) string
}

func (o own) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if r.Action == shoal.ActionSubscribe && !topics.Covers(o.granted(r.Principal.Name), r.Topic) {
		return &shoal.Error{ReasonCode: packets.NotAuthorized, Reason: "not your topics"}
	}
	return nil // the rules of the file still apply
}

func combined(users shoal.Authenticator, granted func(user string) string) shoal.Authenticator {
	return auth.Authorized(users, own{granted})
}

// The users file in the guide works as described there.
func TestAccess(t *testing.T) {
	page, err := os.ReadFile("../../docs/access.md")
	require.NoError(t, err)
	yaml := regexp.MustCompile("(?s)```yaml\n(.*?)```").FindStringSubmatch(string(page))
	require.NotNil(t, yaml)
	path := filepath.Join(t.TempDir(), "users.yml")
	require.NoError(t, os.WriteFile(path, []byte(yaml[1]), 0o600))
	b, err := fromFile(path)
	require.NoError(t, err)
	require.NotNil(t, b)

	users, err := file.New(file.Config{Path: path, NoWatch: true})
	require.NoError(t, err)
	ctx := t.Context()
	p, err := users.Authenticate(ctx, &shoal.Credentials{
		UserName: "ann", Password: []byte("secret"), ClientID: "c",
	})
	require.NoError(t, err)
	asks := func(a shoal.Action, topic string) error {
		return users.Authorize(ctx, &shoal.AccessRequest{
			ClientID: "c", Principal: p, Action: a, Topic: topic,
		})
	}
	require.NoError(t, asks(shoal.ActionPublish, "home/ann/lamp"))
	require.NoError(t, asks(shoal.ActionSubscribe, "news/#"))
	require.Error(t, asks(shoal.ActionPublish, "news/today"))
	require.Error(t, asks(shoal.ActionSubscribe, "home/bob/#"))

	both, ok := combined(users, func(string) string { return "news/+" }).(shoal.Authorizer)
	require.True(t, ok)
	for topic, may := range map[string]bool{"news/today": true, "news/#": false} {
		err := both.Authorize(ctx, &shoal.AccessRequest{
			ClientID: "c", Principal: p, Action: shoal.ActionSubscribe, Topic: topic,
		})
		require.Equal(t, may, err == nil, topic)
	}
}
