package programtest

import (
	"context"
	"net"
	"net/url"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

// timeout is the time limit of each call of a client.
const timeout = 20 * time.Second

// Connect connects an MQTT 3.1.1 client to a port of 127.0.0.1. If keepSession is set, it has Clean
// Session 0.
func Connect(t testing.TB, port int, clientID string, keepSession bool) *mqtttest.Client {
	t.Helper()
	return ConnectURL(t, "tcp://127.0.0.1:"+strconv.Itoa(port), clientID, keepSession)
}

// ConnectURL is Connect for a URL with the scheme tcp or ws, which may have a user and a password.
func ConnectURL(t testing.TB, address, clientID string, keepSession bool) *mqtttest.Client {
	t.Helper()
	return connect(t, address, &packets.Connect{ClientID: clientID, CleanStart: !keepSession})
}

// ConnectWithWill is Connect with a will of QoS 1.
func ConnectWithWill(t testing.TB, port int, clientID string, keepSession bool, topic,
	payload string,
) *mqtttest.Client {
	t.Helper()
	return connect(t, "tcp://127.0.0.1:"+strconv.Itoa(port), &packets.Connect{
		ClientID: clientID, CleanStart: !keepSession,
		Will: &packets.Will{TopicName: topic, Payload: []byte(payload), QoS: 1},
	})
}

func connect(t testing.TB, address string, p *packets.Connect) *mqtttest.Client {
	t.Helper()
	u, err := url.Parse(address)
	require.NoError(t, err)
	if u.User != nil {
		p.UserName = packets.Some(u.User.Username())
		if password, ok := u.User.Password(); ok {
			p.Password = []byte(password)
		}
		u.User = nil
	}
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", u.Host)
	require.NoError(t, err)
	tcp := conn
	if u.Scheme == "ws" {
		conn, err = mqtttest.DialWebSocket(t.Context(), u.String(),
			func(context.Context) (net.Conn, error) { return tcp, nil })
		require.NoError(t, err)
	}
	c := mqtttest.New(t, conn, packets.V311)
	c.Timeout = timeout
	c.Connect(p)
	return c
}
