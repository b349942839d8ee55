package brokertest

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
)

// guest is an Authenticator whose Review returns an error for each user name.
type guest struct {
	door
	revoked atomic.Bool
	review  map[string]error
}

func (g *guest) Review(_ context.Context, p *shoal.Principal) error {
	if !g.revoked.Load() {
		return nil
	}
	if p.Name == "panics" {
		panic("a fault of the Reviewer")
	}
	return g.review[p.Name]
}

// TestRevokedClientsAreDisconnected checks that clients that the Reviewer refuses are disconnected
// with its reason code, that all others stay connected, and that the sessions are kept.
func TestRevokedClientsAreDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &guest{review: map[string]error{
			"coded":   &shoal.Error{ReasonCode: packets.AdministrativeAction, Reason: "left the company"},
			"plain":   errors.New("no more"),
			"unknown": &shoal.Error{ReasonCode: packets.ServerUnavailable},
		}}
		b := startWith(t, shoal.WithAuthenticator(g))
		coded, _ := connectWith(t, b, as("coded", "coded"))
		plain, _ := connectWith(t, b, as("plain", "plain"))
		unknown, _ := connectWith(t, b, as("unknown", "unknown"))
		panics, _ := connectWith(t, b, as("panics", "panics"))
		stays, _ := connectWith(t, b, as("stays", "stays"))
		own, err := b.Subscribe(t.Context(), []string{"x"}, shoal.SubscribeOptions{Name: "own", QoS: 1})
		require.NoError(t, err)

		b.InvalidateAuthorization()
		synctest.Wait()
		require.Equal(t, 5, b.Metrics().ConnectionsOpen, "nobody was revoked yet")
		g.revoked.Store(true)
		b.InvalidateAuthorization()
		d := coded.ExpectDisconnect(packets.AdministrativeAction)
		require.Equal(t, "left the company", d.Properties.ReasonString.Value)
		plain.ExpectDisconnect(packets.NotAuthorized)
		for _, c := range []interface {
			Publish(qos packets.QoS, topic, payload string) packets.ReasonCode
		}{unknown, panics, stays} {
			require.False(t, c.Publish(1, "x", "m").IsError())
			_, err := own.Next(t.Context())
			require.NoError(t, err)
		}
		g.revoked.Store(false)
		_, ack := connectWith(t, b, as("coded", "coded"))
		require.True(t, ack.SessionPresent)
	})
}

// TestRevokedWhileConnecting checks that a client is disconnected if it loses its right to connect
// during the authentication.
func TestRevokedWhileConnecting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &guest{review: map[string]error{"slow": errors.New("no more")}}
		g.enter = func(c *shoal.Credentials) (*shoal.Principal, error) {
			time.Sleep(time.Second) // what it answers is what it knew before
			return &shoal.Principal{Name: c.UserName}, nil
		}
		b := startWith(t, shoal.WithAuthenticator(g))
		time.AfterFunc(time.Second/2, func() {
			g.revoked.Store(true)
			b.InvalidateAuthorization()
		})
		c, _ := connectWith(t, b, as("slow", "slow"))
		c.ExpectDisconnect(packets.NotAuthorized)
	})
}
