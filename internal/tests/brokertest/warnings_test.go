package brokertest

import (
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
