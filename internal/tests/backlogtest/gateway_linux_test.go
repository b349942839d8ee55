//go:build integration

package backlogtest

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

const gatewayConfig = `
limits: {memory: 128MiB%s}
bridges:
  hub:
    type: mqtt
    addresses: ["mqtt://127.0.0.1:%d"]
    client-id: site
    topics: [{filter: "#"%s}]
`

// TestGatewayWith1GB fills the queue of a bridge whose hub is down. The ring buffers get half as
// much again as they keep.
func TestGatewayWith1GB(t *testing.T) {
	if *program == "" {
		t.Skip("run by make backlog")
	}
	const memoryLimit, kept = 128 << 20 / 1_000_000, 1_000_000 // in MB, and in messages
	cost := (&session.Message{TopicName: device(0), Payload: payload(0, 1000)}).Cost()
	for name, c := range map[string]struct {
		limits, rule string
		published    int
	}{
		"plain": {published: kept},
		"ring":  {rule: fmt.Sprintf(", ring-bytes: %d", kept*cost), published: kept * 3 / 2},
		"drop-oldest": {
			limits:    fmt.Sprintf(", when-full: drop-oldest, drop-when-full: [hub], queued-messages: %d", kept),
			published: kept * 3 / 2,
		},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "shoal.yml")
			config := fmt.Sprintf(gatewayConfig, c.limits, programtest.FreePorts(t, 1)[0], c.rule)
			require.NoError(t, os.WriteFile(path, []byte(config), 0o600))
			d := deploy(t, setup{nodes: 1, storageWay: "1", args: []string{"-conf", path}})
			var took float64
			peak := d.peakMemory(func() {
				took = seconds(func() { d.fill(1, c.published) })
				d.report("%d messages wait after the last PUBACK", d.bridgeBacklog())
				require.Eventually(t, func() bool { return d.bridgeBacklog() == kept },
					timelimit.Of(time.Minute), 100*time.Millisecond)
			})
			d.report("%d MB published in %.0f s, with a peak of %d MB", c.published/1000, took, peak)
			assert.LessOrEqual(t, peak, int64(memoryLimit))

			d.kill()
			d.reportStart("kill -9")
			require.NoError(t, d.node(0).terminate())
			d.reportStart("SIGTERM")
			require.GreaterOrEqual(t, d.bridgeBacklog(), kept) // the kill may undo the last drops
			assert.LessOrEqual(t, d.peakMemory(func() { d.fill(1, 10_000) }), int64(memoryLimit))
		})
	}
}

// reportStart starts the gateway. The CPU time and the bytes that it reads depend less on other
// programs than the duration does.
func (d *deployment) reportStart(after string) {
	took := seconds(d.start)
	stats, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", d.node(0).pid.Load()))
	require.NoError(d.t, err)
	var read int64
	_, err = fmt.Sscanf(string(stats), "rchar: %d", &read)
	require.NoError(d.t, err)
	d.report("started after %s in %.1f s, with %.1f s of CPU and %d MB read", after, took, d.cpu(),
		read/1e6)
}

var queueMetric = regexp.MustCompile(`(?m)^shoal_bridge_queue_messages\{.*\} (\S+)$`)

// bridgeBacklog returns the number of the messages in the queues of all bridges.
func (d *deployment) bridgeBacklog() (messages int) {
	url := "http://" + d.node(0).http + "/metrics"
	request, err := http.NewRequestWithContext(d.t.Context(), http.MethodGet, url, nil)
	require.NoError(d.t, err)
	response, err := http.DefaultClient.Do(request)
	require.NoError(d.t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(d.t, err)
	for _, found := range queueMetric.FindAllSubmatch(text, -1) {
		n, err := strconv.ParseFloat(string(found[1]), 64)
		require.NoError(d.t, err)
		messages += int(n)
	}
	return messages
}
