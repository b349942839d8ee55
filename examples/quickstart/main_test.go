package main

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/eclipse/paho.golang/paho"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
)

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
		options := func(int) []shoal.Option { return service(save) }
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
