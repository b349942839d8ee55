package guide

import (
	"context"
	"net/url"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/autopaho"
	"github.com/eclipse/paho.golang/paho"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/shoaltest"
)

// startDoor runs the client under test until the test ends. It reports each command as its state.
func startDoor(t *testing.T, address string) {
	server, err := url.Parse(address)
	require.NoError(t, err)
	ctx := t.Context()
	door, err := autopaho.NewConnection(ctx, autopaho.ClientConfig{
		ServerUrls:       []*url.URL{server},
		ReconnectBackoff: autopaho.NewConstantBackoff(10 * time.Millisecond),
		OnConnectionUp: func(door *autopaho.ConnectionManager, _ *paho.Connack) {
			commands := []paho.SubscribeOptions{{Topic: "door/command", QoS: 1}}
			// If this fails, the connection is lost, and the next one subscribes again.
			go func() { _, _ = door.Subscribe(ctx, &paho.Subscribe{Subscriptions: commands}) }()
		},
		ClientID:          "door",
		OnPublishReceived: []func(paho.PublishReceived) (bool, error){obey},
	})
	require.NoError(t, err)
	t.Cleanup(func() { <-door.Done() })
}

func obey(command paho.PublishReceived) (bool, error) {
	state := &paho.Publish{Topic: "door/state", Payload: command.Packet.Payload}
	_, err := command.Client.Publish(context.Background(), state)
	return true, err
}

func TestDoor(t *testing.T) {
	s := shoaltest.New(t)
	startDoor(t, s.URL())
	s.AwaitSubscription(t, "door/command")
	s.Publish(t, "door/command", "open")
	require.Equal(t, "open", string(s.AwaitMessage(t, "door/state").Payload))
}

func TestDoorComesBack(t *testing.T) {
	s := shoaltest.New(t)
	startDoor(t, s.URL())
	s.AwaitSubscription(t, "door/command")

	s.RestartEmpty(t)
	s.AwaitSubscription(t, "door/command")
	s.Publish(t, "door/command", "open")
	require.Equal(t, "open", string(s.AwaitMessage(t, "door/state").Payload))
}
