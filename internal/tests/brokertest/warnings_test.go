package brokertest

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// The publisher gets a PUBACK with success, so only the log can tell an operator about the loss.
func TestOverflowOfAQueueIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logLines
		b := start(t, shoal.WithLogger(log.logger()), shoal.WithLimits(shoal.Limits{QueuedMessages: 3}))
		absent, _ := connectWith(t, b, persistent("absent", true))
		absent.Subscribe(1, "t")
		absent.Disconnect()
		synctest.Wait()
		pub := connect(t, b, "pub")
		for range 10 {
			pub.Publish(1, "t", "m")
		}
		synctest.Wait()
		first := log.with("WARN")
		require.Len(t, first, 1)
		require.Regexp(t, `a message was dropped" client_id=absent reason=queue_full topic=t `+
			`limit="3 messages.* setting="Limits.QueuedMessages`, first[0])

		synctest.Sleep(time.Minute)
		require.Len(t, log.with("WARN"), 2)
		require.Len(t, log.with("client_id=absent reason=queue_full count=6"), 1)
	})
}

// slowWarnings is a log that takes a second for each warning.
type slowWarnings struct{ slog.Handler }

func (h slowWarnings) Handle(ctx context.Context, r slog.Record) error {
	if r.Level == slog.LevelWarn {
		time.Sleep(time.Second)
	}
	return h.Handler.Handle(ctx, r)
}

// A drop is logged later, when its session may have ended. The limit of that session is then
// unknown, and the broker's would mislead.
func TestLogNamesNoWrongLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logLines
		users := door{enter: func(*shoal.Credentials) (*shoal.Principal, error) {
			return &shoal.Principal{Limits: &shoal.ClientLimits{QueuedMessages: 1}}, nil
		}}
		b := startWith(t, shoal.WithAuthenticator(users),
			shoal.WithLogger(slog.New(slowWarnings{log.logger().Handler()})))
		pub := connect(t, b, "pub")
		for _, id := range []string{"stays", "ends"} {
			sub, _ := connectWith(t, b, persistent(id, true))
			sub.Subscribe(1, id)
			sub.Disconnect()
			synctest.Wait()
			pub.Publish(1, id, "fits")
			pub.Publish(1, id, "is dropped")
		}
		connect(t, b, "ends").Disconnect()

		synctest.Sleep(time.Minute)
		require.Regexp(t, `limit="1 messages`, log.with("client_id=stays reason=queue_full"))
		require.Regexp(t, `topic=ends setting=`, log.with("client_id=ends reason=queue_full"))
	})
}

func TestRefusedClientsAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logLines
		users := door{enter: func(c *shoal.Credentials) (*shoal.Principal, error) {
			if string(c.Password) != "right" {
				return nil, errRefused
			}
			return &shoal.Principal{Name: c.UserName}, nil
		}}
		b := startWith(t, shoal.WithLogger(log.logger()), shoal.WithAuthenticator(users))
		login := func(id, user, password string) packets.ReasonCode {
			p := persistent(id, true)
			p.UserName = packets.Some(user)
			p.Password = []byte(password)
			return dial(t, b, packets.V5).TryConnect(p).ReasonCode
		}
		require.Equal(t, packets.Success, login("device", "old", "right"))
		require.Equal(t, packets.NotAuthorized, login("device", "new", "right"))
		for range 3 {
			require.True(t, login("guesser", "old", "secret").IsError())
		}
		time.Sleep(time.Minute + time.Second)
		require.Len(t, log.with("WARN"), 3)
		require.Regexp(t, "belongs to another user; use another ClientID", log.with("client_id=device"))
		require.Regexp(t, "(?s)a client was refused.*count=2", log.with("client_id=guesser"))
		require.Empty(t, log.with("secret"))
	})
}
