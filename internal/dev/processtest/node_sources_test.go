//go:build integration

package processtest

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

// In a cluster, a session and its will keep their source when their node is killed, and a bridge
// that SIGHUP adds on all nodes takes each message across once.
func TestSourcesAndBridgesInACluster(t *testing.T) {
	longtest.Only(t, "a failover of processes")
	t.Parallel()
	dir := t.TempDir()
	hub := testservers.Mosquitto(t)
	write := func(name, text string) string {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	for _, name := range []string{"one", "two"} {
		hash, err := password.Make(password.Mosquitto, []byte(name))
		require.NoError(t, err)
		write(name, "ann:"+hash)
		write(name+".acl", "pattern read #\npattern write "+name)
	}
	const sources = `mqtt: {sources: [one, two]}
sources:
  one: {type: mosquitto, password-file: one, acl-file: one.acl}
  two: {type: mosquitto, password-file: two, acl-file: two.acl}
`
	members := newMembers(t, 3, "-conf", write("shoal.yml", sources), "-data-dir", dir, "-http", "")
	startAll(t, members)
	login := func(node int, id, source string) (*mqtttest.Client, *packets.ConnAck) {
		conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", members[node].tcp))
		require.NoError(t, err)
		c := newClient(t, conn, packets.V5)
		p := &packets.Connect{
			ClientID: id, UserName: packets.Some("ann"), Password: []byte(source),
			Will: &packets.Will{TopicName: source, Payload: []byte(id), QoS: 1},
		}
		p.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
		return c, c.TryConnect(p)
	}

	there := programtest.Connect(t, hub.Port(), "there", false)
	there.Subscribe(1, "one")
	write("shoal.yml", sources+"bridges: {hub: {type: mqtt, client-id: c, addresses: 'mqtt://"+
		hub.Addr()+"', topics: [{filter: one, qos: 1}]}}")
	for _, m := range members {
		m.Signal(t, syscall.SIGHUP)
		m.Await(t, "bridges.hub")
	}
	require.Eventually(t, func() bool {
		return slices.ContainsFunc(members, func(m *member) bool {
			return strings.Contains(strings.Join(m.Lines(), "\n"), "the other broker is reachable")
		})
	}, timelimit.Of(time.Minute), 20*time.Millisecond)
	for node := range members {
		c, _ := login(node, fmt.Sprint("pub", node), "one")
		c.Publish(1, "one", strconv.Itoa(node))
		there.ExpectPublish("one", strconv.Itoa(node))
		c.Disconnect()
	}

	watcher, _ := login(0, "watcher", "one")
	watcher.Subscribe(1, "two")
	login(2, "c", "two")
	members[2].Kill()
	watcher.ExpectPublish("two", "c")
	_, ack := login(1, "c", "one")
	require.Equal(t, packets.NotAuthorized, ack.ReasonCode)
	_, ack = login(1, "c", "two")
	require.True(t, ack.SessionPresent)
}
