//go:build integration

package disk_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/behaviourtest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
)

// These tests run a whole broker on the store. With them, the test program of this package is all
// that make test-emulated has to compile for another platform.

// single is a behaviourtest.Env. Its clients use TCP if the broker has a listener.
type single struct{ *shoal.Broker }

func (single) Nodes() int { return 1 }

func (b single) Dial(t testing.TB, _ int) (conn net.Conn) {
	t.Helper()
	var err error
	if addrs := b.Addrs(); len(addrs) > 0 {
		conn, err = net.Dial("tcp", addrs[0].String())
	} else {
		conn, err = b.Broker.Dial(t.Context())
	}
	require.NoError(t, err)
	return conn
}

func startBroker(t *testing.T, opts ...shoal.Option) single {
	t.Helper()
	b, err := shoal.New(opts...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { require.NoError(t, b.Shutdown(context.Background())) })
	return single{b}
}

// The cases about time run in virtual time, and so without a socket and a disk.
func TestBehaviour(t *testing.T) {
	longtest.Only(t, "a new store for each rule of MQTT")
	behaviourtest.RunSome(t, func(t *testing.T, c *behaviourtest.Case, body func(*testing.T, behaviourtest.Env)) {
		if c.Timed {
			synctest.Test(t, func(t *testing.T) { body(t, startBroker(t, c.BrokerOptions()...)) })
			return
		}
		store := disk.Open(filepath.Join(t.TempDir(), "mqtt.db"), disk.WithNoSync())
		body(t, startBroker(t, append(c.BrokerOptions(),
			shoal.WithStorage(store), shoal.WithListen("tcp://127.0.0.1:0"))...))
	})
}

func TestKilledBrokerKeepsWhatItHasAcknowledged(t *testing.T) {
	const variable = "SHOAL_TEST_BROKER_STORE" // set in the process that is killed
	start := func(path string) single {
		return startBroker(t, shoal.WithAnonymous(), shoal.WithStorage(disk.Open(path)),
			shoal.WithListen("tcp://127.0.0.1:0"))
	}
	if path := os.Getenv(variable); path != "" {
		fmt.Println(start(path).Addrs()[0])
		_, _ = io.Copy(io.Discard, os.Stdin) // until the kill, or the end of the parent
		return
	}
	path := filepath.Join(t.TempDir(), "mqtt.db")
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = append(os.Environ(), variable+"="+path)
	_, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	address, err := bufio.NewReader(out).ReadString('\n')
	require.NoError(t, err)
	address = strings.TrimSpace(address)
	connect := func(clientID string) *mqtttest.Client {
		conn, err := net.Dial("tcp", address)
		require.NoError(t, err)
		c := mqtttest.New(t, conn, packets.V311)
		c.Connect(&packets.Connect{ClientID: clientID})
		return c
	}

	const messages = 100
	subscriber, publisher := connect("subscriber"), connect("publisher")
	subscriber.Subscribe(1, "queued")
	subscriber.Disconnect()
	publisher.PublishRetained(1, "kept", "retained")
	for i := range messages {
		publisher.Publish(1, "queued", strconv.Itoa(i))
	}
	require.NoError(t, cmd.Process.Kill())
	require.Error(t, cmd.Wait())

	address = start(path).Addrs()[0].String()
	subscriber = connect("subscriber")
	require.True(t, subscriber.Ack.SessionPresent)
	for i := range messages {
		subscriber.ExpectPublish("queued", strconv.Itoa(i))
	}
	subscriber.Subscribe(1, "kept")
	subscriber.ExpectPublish("kept", "retained")
}
