package program

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

type idleBridge struct{}

func (idleBridge) Name() string           { return "idle" }
func (idleBridge) Bind(*shoal.BridgeHost) {}

func (idleBridge) Run(ctx context.Context, _ *shoal.BridgeHost) error {
	<-ctx.Done()
	return nil
}

// oneShard is a store with a single shard.
type oneShard struct{ shoal.FencedStorage }

func (oneShard) Shards() []string                                 { return []string{"shard"} }
func (oneShard) ShardOf(string) string                            { return "shard" }
func (oneShard) ShardFull(context.Context, string) bool           { return false }
func (oneShard) ShardRun(context.Context, string) (string, error) { return "", nil }

// monitored runs a test against three nodes, which also get the options from more. scrape returns
// the metrics of the first.
func monitored(t *testing.T, more func(node int) []shoal.Option,
	test func(t *testing.T, c *clustertest.Cluster, scrape func() string),
) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.WithBroker(func(node int) []shoal.Option {
			return append(more(node), shoal.WithAnonymous(), shoal.WithBridge(idleBridge{}))
		}))
		h, err := admin.New(admin.Config{
			Broker:     c.Node(0).Broker(),
			Collectors: []prometheus.Collector{userMetrics{func() source.Stats { return source.Stats{} }}},
		})
		require.NoError(t, err)
		test(t, c, func() string {
			w := httptest.NewRecorder()
			r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/metrics", nil)
			r.RemoteAddr = "127.0.0.1:1"
			h.ServeHTTP(w, r)
			require.Equal(t, http.StatusOK, w.Code, w.Body.String())
			return w.Body.String()
		})
	})
}

// expressions returns the values of all keys "expr" in a document.
func expressions(v any) (list []string) {
	switch v := v.(type) {
	case map[string]any:
		if e, ok := v["expr"].(string); ok {
			list = append(list, e)
		}
		for _, child := range v {
			list = append(list, expressions(child)...)
		}
	case []any:
		for _, child := range v {
			list = append(list, expressions(child)...)
		}
	}
	return list
}

func TestDashboardAndAlertsUseMetricsThatExist(t *testing.T) {
	notNames := regexp.MustCompile(`\{[^}]*\}|\[[^]]*\]|by \([^)]*\)|\w+\(|\b(and|or|sum|max|up)\b`)
	names := regexp.MustCompile(`\b[a-z]\w+`)
	store := clustertest.NewSharedStorage()
	withAllMetrics := func(node int) []shoal.Option {
		options := []shoal.Option{shoal.WithStorage(oneShard{store.Storage("")})}
		if node > 0 { // only the node that has a consumer's session has all its metrics
			return options
		}
		ignore := func(context.Context, shoal.Message) error { return nil }
		return append(options, shoal.WithSubscription("idle", []string{"idle"}, ignore))
	}
	monitored(t, withAllMetrics, func(t *testing.T, c *clustertest.Cluster, scrape func() string) {
		client := mqtttest.New(t, c.Dial(t, 0), packets.V5)
		client.Connect(&packets.Connect{ClientID: "c"})
		client.Publish(1, "$SYS/dropped", "")
		time.Sleep(2 * time.Second) // until the shard has its lane
		metrics := scrape()
		for file, unmarshal := range map[string]func([]byte, any) error{
			"alerts.yml": yaml.Unmarshal, "grafana.json": json.Unmarshal,
		} {
			data, err := os.ReadFile("../../../examples/deploy/monitoring/" + file)
			require.NoError(t, err)
			var document any
			require.NoError(t, unmarshal(data, &document))
			used := names.FindAllString(
				notNames.ReplaceAllString(strings.Join(expressions(document), " "), " "), -1)
			require.Greater(t, len(used), 15)
			for _, name := range used {
				require.True(t, regexp.MustCompile(`(?m)^`+name+`[ {]`).MatchString(metrics),
					"%s uses %s", file, name)
			}
		}
	})
}

func TestMetricsShowAMissingNodeAndLatencies(t *testing.T) {
	nothingMore := func(int) []shoal.Option { return nil }
	monitored(t, nothingMore, func(t *testing.T, c *clustertest.Cluster, scrape func() string) {
		requireLines := func(lines ...string) {
			t.Helper()
			metrics := strings.Split(scrape(), "\n")
			for _, line := range lines {
				require.Contains(t, metrics, line)
			}
		}
		connect := func(node int, id string) *mqtttest.Client {
			client := mqtttest.New(t, c.Dial(t, node), packets.V311)
			client.Connect(&packets.Connect{ClientID: id})
			return client
		}
		pub, sub, far := connect(0, "pub"), connect(0, "sub"), connect(1, "far")
		sub.Manual = true
		sub.Subscribe(1, "near")
		far.Subscribe(1, "far")
		pub.Publish(0, "near", "m")
		time.Sleep(time.Second)
		pub.Publish(1, "near", "m")
		time.Sleep(time.Second)
		c.Network().SetDelay(c.Node(0).Host(), c.Node(1).Host(), 30*time.Millisecond)
		pub.Publish(1, "far", "m")
		requireLines("shoal_cluster_missing_nodes 0", "shoal_cluster_voters 3",
			"shoal_cluster_has_leader 1", "shoal_cluster_lease 1", `shoal_link_up{peer="c03"} 1`,
			"shoal_login_seconds_count 2", "shoal_deliver_seconds_count 2",
			"shoal_acknowledge_seconds_count 2", `shoal_acknowledge_seconds_bucket{le="0.025"} 1`,
			`shoal_acknowledge_seconds_bucket{le="0.5"} 2`,
			"shoal_queued_messages 1", "shoal_longest_queue_messages 1")
		latency := c.Node(0).Broker().Metrics().Latency
		require.NotZero(t, latency.Commit.Count())
		require.Less(t, latency.Acknowledge.Quantile(0.5), time.Millisecond)
		require.Greater(t, latency.Acknowledge.Quantile(0.99), 25*time.Millisecond)
		require.Zero(t, latency.Acknowledge.Add(latency.Login).Sub(latency.Login).Sub(latency.Acknowledge))

		c.Kill(2)
		time.Sleep(10 * time.Second)
		requireLines("shoal_cluster_missing_nodes 1", "shoal_cluster_voters_answering 2",
			`shoal_link_up{peer="c03"} 0`)
	})
}
