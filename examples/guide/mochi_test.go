package guide

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/eclipse/paho.golang/paho"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

// service is what many programs with an embedded broker do.
func service(ctx context.Context, handle func(shoal.Message)) (*shoal.Broker, error) {
	b, err := shoal.New( // mqtt.New, AddHook, AddListener
		shoal.WithListen("tcp://127.0.0.1:0"),
		shoal.WithAnonymous(), // auth.AllowHook
		shoal.WithLogger(slog.Default()),
	)
	if err != nil {
		return nil, err
	}
	if err := b.Start(ctx); err != nil { // server.Serve
		return nil, err
	}
	sub, err := b.Subscribe(ctx, []string{"direct/#"}, shoal.SubscribeOptions{QoS: 1})
	if err != nil {
		return nil, err
	}
	go func() { _ = sub.Each(ctx, handle) }() // the callback of server.Subscribe
	return b, b.Publish(ctx, shoal.Message{TopicName: "direct/publish", Payload: []byte("hi")})
}

func TestService(t *testing.T) {
	got := make(chan string, 1)
	b, err := service(t.Context(), func(m shoal.Message) { got <- string(m.Payload) })
	require.NoError(t, err)
	require.Equal(t, "hi", <-got)
	require.NoError(t, b.Shutdown(context.Background()))
}

// ownTopics keeps each device below devices/NAME. Names must not contain "/", "+" or "#".
type ownTopics struct{}

func (ownTopics) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	own := "devices/" + r.Principal.Name + "/#"
	if topics.Covers(own, r.Topic) {
		return nil
	}
	// A wider filter gets only the device's own messages. For a PUBLISH, Restrict returns false.
	if r.Restrict([]shoal.TopicRule{{Filter: own, Allow: true}}) {
		return nil
	}
	return errors.New("the topic of another device")
}

// byClientID accepts each client under its ClientID.
type byClientID struct{}

func (byClientID) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: c.ClientID}, nil
}

func TestWideFilterGetsOnlyOwnTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		b, err := shoal.New(shoal.WithAuthenticator(auth.Authorized(byClientID{}, ownTopics{})))
		require.NoError(t, err)
		require.NoError(t, b.Start(ctx))
		defer func() { require.NoError(t, b.Shutdown(ctx)) }()
		conn, err := b.Dial(ctx)
		require.NoError(t, err)
		got := make(chan string, 2)
		door := paho.NewClient(paho.ClientConfig{Conn: conn})
		door.AddOnPublishReceived(func(p paho.PublishReceived) (bool, error) {
			got <- p.Packet.Topic
			return true, nil
		})
		_, err = door.Connect(ctx, &paho.Connect{ClientID: "door"})
		require.NoError(t, err)
		all := []paho.SubscribeOptions{{Topic: "#"}}
		_, err = door.Subscribe(ctx, &paho.Subscribe{Subscriptions: all})
		require.NoError(t, err)

		require.NoError(t, b.Publish(ctx, shoal.Message{TopicName: "devices/safe/command"}))
		require.NoError(t, b.Publish(ctx, shoal.Message{TopicName: "devices/door/command"}))
		synctest.Wait()
		require.Len(t, got, 1)
		require.Equal(t, "devices/door/command", <-got)

		answer, err := door.Publish(ctx, &paho.Publish{Topic: "devices/safe/command", QoS: 1})
		require.Error(t, err)
		require.Equal(t, packets.NotAuthorized, packets.ReasonCode(answer.ReasonCode))
	})
}
