package brokertest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

func problemsOfLogins(t *testing.T, b *shoal.Broker) (found string) {
	status, err := b.ClusterStatus(t.Context())
	require.NoError(t, err)
	for _, problem := range status.Problems {
		if strings.Contains(problem, "Authenticator") {
			found += problem
		}
	}
	return found
}

func tryToLogIn(t *testing.T, b *shoal.Broker) *packets.ConnAck {
	c := dial(t, b, packets.V5)
	c.Timeout = time.Minute
	return c.TryConnect(&packets.Connect{ClientID: "c", CleanStart: true})
}

func TestLogAndStatusNameTheErrorOfTheAuthenticator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log logBuffer
		o := &outage{
			hook: "authenticate",
			err:  fmt.Errorf("%w: postgres://shoal:hunter2@db/users is down", shoal.ErrTryAgain),
		}
		b := startWith(t, shoal.WithAuthenticator(o), shoal.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		o.down.Store(true)
		refusal := tryToLogIn(t, b)
		require.Equal(t, packets.ServerUnavailable, refusal.ReasonCode)
		require.Empty(t, refusal.Properties.ReasonString.Value, "the client learns nothing of it")
		require.Contains(t, problemsOfLogins(t, b), "db/users is down")
		require.NotContains(t, problemsOfLogins(t, b), "hunter2")

		o.down.Store(false)
		require.Equal(t, packets.Success, tryToLogIn(t, b).ReasonCode)
		require.Empty(t, problemsOfLogins(t, b))

		o.down.Store(true)
		tryToLogIn(t, b)
		time.Sleep(5 * time.Minute)
		require.Empty(t, problemsOfLogins(t, b), "nobody knows whether it still fails")

		o.err = errors.New("wrong password swordfish")
		require.Equal(t, packets.NotAuthorized, tryToLogIn(t, b).ReasonCode)
		require.Empty(t, problemsOfLogins(t, b))
		stop(t, b)
		logged := log.take()
		require.Contains(t, logged, "db/users is down")
		require.NotRegexp(t, "hunter2|swordfish", logged)
	})
}

func TestServiceThatIsNotReadyIsNoFailureOfTheAuthenticator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		never := func(ctx context.Context, _ *shoal.Broker, _ func(error)) error {
			<-ctx.Done()
			return nil
		}
		b := start(t, shoal.WithService(shoal.Service{Name: "slow", HoldClients: true, Run: never}))
		require.Equal(t, packets.ServerUnavailable, tryToLogIn(t, b).ReasonCode)
		require.Empty(t, problemsOfLogins(t, b))
	})
}
