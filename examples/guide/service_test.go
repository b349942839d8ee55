package guide

import (
	"context"
	"crypto/subtle"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/eclipse/paho.golang/paho"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
)

// tokens is a shoal.Authenticator. It has the token of each device.
type tokens map[string]string

func (t tokens) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	token, known := t[c.UserName]
	if !known || subtle.ConstantTimeCompare([]byte(token), c.Password) != 1 {
		return nil, errors.New("wrong name or token")
	}
	return &shoal.Principal{Name: c.UserName}, nil
}

// Authorize makes tokens a shoal.Authorizer too. It keeps each device to its own topic.
func (tokens) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if r.Topic != "readings/"+r.Principal.Name {
		return errors.New("not the topic of this device")
	}
	return nil
}

// readingService returns the options of each node. A reading is kept until save returns nil.
func readingService(save func(context.Context, shoal.Message) error) []shoal.Option {
	return []shoal.Option{
		shoal.WithAuthenticator(tokens{"door": "secret"}),
		// Nodes that use the same name share the subscription.
		shoal.WithSubscription("readings", []string{"readings/#"}, save),
	}
}

func TestReadingSurvivesItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		saved := make(chan string) // blocks like a slow database, until the test reads it
		save := func(ctx context.Context, m shoal.Message) error {
			select {
			case saved <- string(m.Payload):
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		options := func(int) []shoal.Option { return readingService(save) }
		c := clustertest.New(t, 3, clustertest.WithBroker(options))

		door := paho.NewClient(paho.ClientConfig{Conn: c.Dial(t, 0)})
		_, err := door.Connect(t.Context(), &paho.Connect{
			ClientID: "door", Username: "door", Password: []byte("secret"),
			UsernameFlag: true, PasswordFlag: true,
		})
		require.NoError(t, err)
		reading := &paho.Publish{Topic: "readings/door", QoS: 1, Payload: []byte("open")}
		_, err = door.Publish(t.Context(), reading)
		require.NoError(t, err)

		c.Kill(0) // the node that has acknowledged the reading
		require.Equal(t, "open", <-saved)
	})
}
