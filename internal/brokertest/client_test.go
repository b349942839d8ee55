package brokertest

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

var errRefused = errors.New("no")

// dial returns a client of b before its CONNECT.
func dial(t testing.TB, b *shoal.Broker, v packets.Version) *mqtttest.Client {
	t.Helper()
	conn, err := b.Dial(t.Context())
	require.NoError(t, err)
	return mqtttest.New(t, conn, v)
}

// connect returns a client of version 5 after a CONNECT with a clean start.
func connect(t testing.TB, b *shoal.Broker, id string) *mqtttest.Client {
	t.Helper()
	c, _ := connectWith(t, b, &packets.Connect{ClientID: id, CleanStart: true})
	return c
}

func connectWith(t testing.TB, b *shoal.Broker,
	p *packets.Connect,
) (*mqtttest.Client, *packets.ConnAck) {
	t.Helper()
	c := dial(t, b, packets.V5)
	return c, c.Connect(p)
}

// lasting returns a CONNECT with a Session Expiry Interval of one day.
func lasting(id string, clean bool) *packets.Connect {
	return &packets.Connect{
		ClientID: id, CleanStart: clean,
		Properties: packets.Properties{SessionExpiryInterval: packets.Some(uint32(86400))},
	}
}
