//go:build integration

package compattest_test

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

// firstRelease has the programs for an upgrade from the first release.
type firstRelease struct{ first, second, current string }

// TestUpgradeFromTheFirstRelease uses processes, since nodes of several versions take part.
func TestUpgradeFromTheFirstRelease(t *testing.T) {
	releases := compattest.Releases()
	p := firstRelease{buildRelease(t, releases[0]), buildRelease(t, releases[1]), build(t, "../../..")}
	withoutHTTP = p.first
	t.Run("log", func(t *testing.T) { p.oneByOne(t) })
	t.Run("Redis", func(t *testing.T) {
		p.oneByOne(t, "-storage", "redis://"+testservers.Redis(t).Addr())
	})
	t.Run("after the second release", p.afterSecond)
}

// oneByOne tries a rolling upgrade. A new node must not serve beside an old one, and must say what
// to do. When all are replaced, nothing is missing.
func (p firstRelease) oneByOne(t *testing.T, flags ...string) {
	c := startFirstRelease(t, p.first, flags)
	c.queue(t, "a")
	c.Stop(0)
	c.queue(t, "b") // the old nodes go on without it
	c.nodes[0].start(t, p.current)
	c.awaitLog(0, "stop all nodes and start them with this release")
	require.False(t, c.isReady(0))
	for i := 1; i < 3; i++ {
		c.Stop(i)
		c.nodes[i].start(t, p.current)
	}
	for i := range 3 {
		c.AwaitServing(i)
	}
	c.requireQueued(t, "a")
	c.requireQueued(t, "b")
}

// afterSecond: the second release has started on the data without a migration. What it has stored
// since then counts.
func (p firstRelease) afterSecond(t *testing.T) {
	c := startFirstRelease(t, p.first, nil)
	c.queue(t, "a")
	c.replaceAll(p.second)
	c.queue(t, "b")
	c.replaceAll(p.current)
	c.requireQueued(t, "b")
	c.awaitLog(0, "without a migration")
}

func startFirstRelease(t *testing.T, program string, flags []string) *processes {
	t.Helper()
	c := launchProcesses(t, program, flags)
	for i := range c.nodes {
		c.awaitLog(i, "serving clients") // that release has no /readyz
	}
	return c
}

func (c *processes) replaceAll(program string) {
	for i := range c.nodes {
		c.Stop(i)
	}
	for _, p := range c.nodes {
		p.start(c.t, program)
	}
	for i := range c.nodes {
		c.AwaitServing(i)
	}
}

// logSince returns what a node has logged after the last line with a text, or all if there is none.
func (c *processes) logSince(node int, text string) string {
	log, err := os.ReadFile(c.nodes[node].log.Name())
	require.NoError(c.t, err)
	return string(log[max(0, bytes.LastIndex(log, []byte(text))):])
}

func (c *processes) awaitLog(node int, text string) {
	require.Eventually(c.t, func() bool { return strings.Contains(c.logSince(node, text), text) },
		timelimit.Of(time.Minute), 20*time.Millisecond, "%s has not logged %q", c.Name(node), text)
}

func (c *processes) client(t *testing.T, node int, id string, present bool) *mqtttest.Client {
	t.Helper()
	conn, err := c.DialContext(t.Context(), node)
	require.NoError(t, err)
	client := mqtttest.New(t, conn, packets.V311)
	client.Timeout = time.Minute
	require.Equal(t, present, client.Connect(&packets.Connect{ClientID: id}).SessionPresent, id)
	return client
}

const queuedSessions, queuedMessages = 7, 40

// queue leaves sessions with queued messages on the last two nodes.
func (c *processes) queue(t *testing.T, topic string) {
	t.Helper()
	for i := range queuedSessions {
		sub := c.client(t, 1+i%2, fmt.Sprint(topic, i), false)
		sub.Subscribe(packets.QoS(1+i%2), topic)
		sub.Disconnect()
	}
	pub := c.client(t, 2, "to-"+topic, false)
	for i := range queuedMessages {
		send(t, pub, 2, topic, strconv.Itoa(i))
	}
	pub.Disconnect()
}

func (c *processes) requireQueued(t *testing.T, topic string) {
	t.Helper()
	send(t, c.client(t, 0, "to-"+topic, true), 2, topic, strconv.Itoa(queuedMessages))
	for i := range queuedSessions {
		sub := c.client(t, i%3, fmt.Sprint(topic, i), true)
		for j := range queuedMessages + 1 {
			sub.ExpectPublish(topic, strconv.Itoa(j))
		}
		sub.ExpectQuiet()
	}
}
