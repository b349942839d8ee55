package guide

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/cluster/clustertest/memnet"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/storage/disk"
)

// counter has a method of a hook, but only with a pointer receiver.
type counter struct{ clients int }

func (c *counter) Connected(shoal.ConnectedEvent) { c.clients++ }

func errorOfNew(opts ...shoal.Option) string {
	_, err := shoal.New(opts...)
	return fmt.Sprint(err)
}

func errorOfNode(c cluster.Config) string {
	return errorOfNew(shoal.WithAnonymous(), shoal.WithMemoryOnly(),
		shoal.WithCluster(cluster.New(c)))
}

// mistakesInOptions returns the errors of New by mistake.
func mistakesInOptions() map[string]string {
	anyone := shoal.WithAnonymous()
	elsewhere := []string{"10.0.0.1:7946"}
	return map[string]string{
		"neither an authenticator nor `WithAnonymous`": errorOfNew(shoal.WithListen("tcp://:1883")),
		"a listener without a URL":                     errorOfNew(anyone, shoal.WithListen(":1883")),
		"TLS without certificates":                     errorOfNew(anyone, shoal.WithListen("tls://:8883")),
		"a hook that is a value and not a pointer": errorOfNew(anyone,
			shoal.WithHook(counter{})),
		"`Join` contains another machine, but `BindIP` is not set": errorOfNode(cluster.Config{
			Name: "c02", Join: elsewhere,
		}),
		"`BindIP` is 0.0.0.0 without `AdvertiseIP`": errorOfNode(
			cluster.Config{Name: "c02", BindIP: "0.0.0.0", Join: elsewhere}),
		"`Join` without a port": errorOfNode(cluster.Config{
			Name: "c02", BindIP: "10.0.0.2", Join: []string{"10.0.0.1"},
		}),
		"a local `Storage` for a node without `Dir`": errorOfNew(anyone,
			shoal.WithStorage(disk.Open("mqtt.db")),
			shoal.WithCluster(cluster.New(cluster.Config{Name: "c02"}))),
	}
}

// mistakesInCalls returns the errors of other calls by mistake.
func mistakesInCalls(t *testing.T) map[string]string {
	t.Helper()
	ctx := t.Context()
	b, err := shoal.New(shoal.WithAnonymous(),
		shoal.WithListen("tcp://127.0.0.1:0", "ws://127.0.0.1:0/mqtt"))
	require.NoError(t, err)
	said := map[string]string{
		"`Publish` before `Start`": fmt.Sprint(b.Publish(ctx, shoal.Message{TopicName: "a"})),
	}
	require.NoError(t, b.Start(ctx))
	defer func() { require.NoError(t, b.Shutdown(context.Background())) }()
	said["`Publish` to a filter"] = fmt.Sprint(b.Publish(ctx, shoal.Message{TopicName: "a/+"}))
	_, err = b.Subscribe(ctx, []string{"a/#/b"}, shoal.SubscribeOptions{})
	said["`Subscribe` with an invalid filter"] = fmt.Sprint(err)

	resp, err := http.Get("http://" + b.Addrs()[1].String() + "/ws")
	require.NoError(t, err)
	body, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	said["a WebSocket client that uses another path"] = resp.Status + ": " + string(body)

	taken := b.Addrs()[0].(*net.TCPAddr).Port //nolint:forcetypeassert // it is one
	start := func(opts ...shoal.Option) string {
		b, err := shoal.New(append(opts, shoal.WithMemoryOnly(), shoal.WithAnonymous())...)
		require.NoError(t, err)
		return strings.ReplaceAll(fmt.Sprint(b.Start(ctx)), fmt.Sprint(taken), "1883")
	}
	said["a port that is in use"] = start(shoal.WithListen(fmt.Sprintf("tcp://127.0.0.1:%d", taken)))
	said["two nodes on one machine with the same ports"] = start(shoal.WithCluster(
		cluster.New(cluster.Config{Name: "c02", GossipPort: cluster.AnyPort, PeerPort: taken})))
	return said
}

// node changes the configuration of a node before it starts.
type node func(c *cluster.Config)

// logOf starts nodes one after another, and returns their log messages of the first minute. Each
// node has its own host, and joins the first one.
func logOf(t *testing.T, pause time.Duration, nodes ...node) string {
	t.Helper()
	var said bytes.Buffer                               // read when nobody writes any more
	logger := slog.New(slog.NewTextHandler(&said, nil)) // one for all nodes: its lock protects said
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(1)
		var brokers []*shoal.Broker
		for i, change := range nodes {
			c := cluster.Config{Name: fmt.Sprintf("c%02d", i+1)}
			c.Network = network.Host(c.Name)
			if i > 0 {
				c.Join = []string{"10.0.0.1:7946"}
			}
			change(&c)
			b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous(),
				shoal.WithCluster(cluster.New(c)),
				shoal.WithLogger(logger))
			require.NoError(t, err)
			require.NoError(t, b.Start(t.Context()))
			brokers = append(brokers, b)
			time.Sleep(pause)
		}
		time.Sleep(time.Minute)
		for _, b := range brokers {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			_ = b.Shutdown(ctx) // some have no cluster to leave
			cancel()
		}
		time.Sleep(time.Minute) // the last timers of gossip and gRPC run out
	})
	return said.String()
}

// mistakesInClusters returns log messages by mistake.
func mistakesInClusters(t *testing.T) map[string]string {
	t.Helper()
	const soon = 100 * time.Millisecond
	plain := func(*cluster.Config) {}
	first := func(c *cluster.Config) { c.Bootstrap = true }
	alone := func(c *cluster.Config) {
		c.Bootstrap = true
		c.Join = nil
	}
	expect := func(n int) node { return func(c *cluster.Config) { c.ExpectNodes = n } }
	key := func(b byte) node {
		return func(c *cluster.Config) { c.GossipKeys = [][]byte{bytes.Repeat([]byte{b}, 32)} }
	}
	secret := func(c *cluster.Config) { c.Secrets = []string{clusterapi.NewSecret()} }
	return map[string]string{
		"different `Secrets`":     logOf(t, soon, secret, secret), //nolint:gocritic // two alike
		"no node has `Bootstrap`": logOf(t, soon, plain, plain),   //nolint:gocritic // two alike
		"a wrong address in `Join`": logOf(t, soon, first, func(c *cluster.Config) {
			c.Join = []string{"10.0.0.9:7946"}
		}),
		"a wrong port in `Join`": logOf(t, soon, first, func(c *cluster.Config) {
			c.Join = []string{"10.0.0.1:17946"}
		}),
		"`Bootstrap` on two nodes that did not know each other": logOf(t, 20*time.Second,
			alone, alone, //nolint:gocritic // two alike
			func(c *cluster.Config) { c.Join = []string{"10.0.0.1:7946", "10.0.0.2:7946"} }),
		"two nodes with the same name":                logOf(t, soon, first, func(c *cluster.Config) { c.Name = "c01" }),
		"different `GossipKeys`":                      logOf(t, soon, key(1), key(2)),
		"`ExpectNodes` is 3, but there are two nodes": logOf(t, soon, expect(3), expect(3)), //nolint:gocritic // two alike
		"different `ExpectNodes`":                     logOf(t, soon, expect(2), expect(3)),
	}
}

// The usual mistakes have messages that say what to do, so the manual need not list them.
func TestMistakesOfTheGuide(t *testing.T) {
	table, err := os.ReadFile("testdata/mistakes.md")
	require.NoError(t, err)
	guide := make(map[string]string)
	row := regexp.MustCompile("(?m)^\\| (.+?) \\| `` ?(.+?) ?``.* \\|$")
	for _, m := range row.FindAllStringSubmatch(string(table), -1) {
		guide[m[1]] = m[2]
	}
	made := 0
	for _, kind := range []map[string]string{
		mistakesInOptions(), mistakesInCalls(t), mistakesInClusters(t),
	} {
		for mistake, said := range kind {
			made++
			if want := guide[mistake]; want == "" || !strings.Contains(said, want) {
				t.Errorf("%s: testdata has %q, and what is said is\n%s", mistake, want, said)
			}
		}
	}
	require.Len(t, guide, made, "testdata has others")
}
