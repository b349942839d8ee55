//go:build integration

package processtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

const devices = 60

// fleet has devices with persistent sessions, which follow Server References, and a publisher that
// sends numbered messages to all of them.
type fleet struct {
	t     *testing.T
	nodes []*server
	// next is the first number that each device has not received.
	next         [devices]atomic.Int64
	acknowledged atomic.Int64
	stopSending  func()
	held         atomic.Bool // devices do not connect again
}

func startFleet(t *testing.T, nodes []*server) *fleet {
	t.Helper()
	f := &fleet{t: t, nodes: nodes}
	ctx := t.Context() // it ends before the connections are closed
	var wg, publishing sync.WaitGroup
	t.Cleanup(func() { wg.Wait(); publishing.Wait() })
	for i := range devices {
		c := nodes[i%3].connect(fmt.Sprint("device-", i))
		c.Subscribe(1, "numbers")
		wg.Go(func() { f.receive(ctx, i, c) })
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", fmt.Sprint("127.0.0.1:", nodes[0].tcp))
	require.NoError(t, err)
	publisher := newClient(t, conn, packets.V311) // a bridge, which no rebalance may disconnect
	publisher.Connect(&packets.Connect{
		ClientID: "publisher", Bridge: true, UserName: packets.Some("ann"), Password: []byte("pw"),
	})
	sending, stopSending := context.WithCancel(ctx)
	f.stopSending = func() { stopSending(); publishing.Wait() }
	publishing.Go(func() {
		for ; sending.Err() == nil; time.Sleep(20 * time.Millisecond) {
			publisher.Publish(1, "numbers", fmt.Sprint(f.acknowledged.Load()))
			f.acknowledged.Add(1)
		}
	})
	return f
}

// receive checks that a device gets the numbers in order. It may get one again.
func (f *fleet) receive(ctx context.Context, device int, c *mqtttest.Client) {
	for next := &f.next[device]; ctx.Err() == nil; {
		p, err := c.Read(200 * time.Millisecond)
		if m, ok := p.(*packets.Publish); ok {
			n, _ := strconv.ParseInt(string(m.Payload), 10, 64)
			if !assert.LessOrEqual(f.t, n, next.Load(), "device %d has missed a message", device) {
				return
			}
			next.Store(max(next.Load(), n+1))
			_ = c.TrySend([]byte{0x40, 2, byte(m.PacketID >> 8), byte(m.PacketID)}) // Read fails too
			continue
		}
		if errors.Is(err, os.ErrDeadlineExceeded) || ctx.Err() != nil {
			continue
		}
		to := f.nodes[0] // which is never stopped
		if d, ok := p.(*packets.Disconnect); ok {
			to = f.nodes[max(0, slices.IndexFunc(f.nodes, func(s *server) bool {
				return strings.HasSuffix(d.Properties.ServerReference.Value, fmt.Sprint(":", s.tcp))
			}))]
		}
		for c.Close(); f.held.Load() && ctx.Err() == nil; {
			time.Sleep(10 * time.Millisecond)
		}
		c = to.connect(fmt.Sprint("device-", device))
	}
}

// settled waits until all nodes serve and all clients are connected, and returns those of each node.
func (f *fleet) settled() (counts []int) {
	f.t.Helper()
	require.Eventually(f.t, func() bool {
		var s adminapi.Status
		status, out, _ := shoalctl.Output(f.t, "", "-s", f.nodes[0].http, "status", "--json")
		if status != 0 || json.Unmarshal([]byte(out), &s) != nil || len(s.Nodes) != 3 {
			return false
		}
		counts = []int{s.Nodes[0].Report.Connected, s.Nodes[1].Report.Connected, s.Nodes[2].Report.Connected}
		return counts[0]+counts[1]+counts[2] == devices+1
	}, patience, 200*time.Millisecond)
	return counts
}

func (f *fleet) requireEven() {
	f.t.Helper()
	counts := f.settled()
	require.LessOrEqual(f.t, slices.Max(counts)-slices.Min(counts), 2, counts)
}

func (f *fleet) restart(i int) {
	f.t.Helper()
	s := f.nodes[i]
	s.Interrupt(f.t)
	s.Process = shoal.Start(f.t, s.args...)
	s.Await(f.t, started)
	require.Zero(f.t, f.settled()[i])
}

func (f *fleet) requireNothingLost() {
	f.t.Helper()
	f.stopSending()
	require.Positive(f.t, f.acknowledged.Load())
	for i := range f.next {
		require.Eventually(f.t, func() bool { return f.next[i].Load() == f.acknowledged.Load() },
			patience, 10*time.Millisecond, "device %d", i)
	}
	f.t.Logf("each of %d devices has got all %d messages", devices, f.acknowledged.Load())
}

func TestRebalanceWithShoalctl(t *testing.T) {
	longtest.Only(t, "three processes, and the restart of one")
	t.Parallel()
	nodes := startCluster(t, 1_000_000)
	f := startFleet(t, nodes)
	f.restart(2)
	require.Regexp(t, `(?s)Plan: 20 clients would.*c03 +0 +0 +20 +0`,
		nodes[1].ctl(0, "rebalance", "--dry-run"))
	require.Contains(t, nodes[1].ctl(2, "rebalance"), "--yes")
	require.Contains(t, nodes[1].ctl(0, "rebalance", "--rate", "10", "-y"), "the nodes are even")
	f.requireEven()
	require.Contains(t, nodes[2].ctl(0, "rebalance", "status"), "Ended at")

	nodes[0].ctl(0, "drain", "c02", "-y")
	require.Regexp(t, `c02 +tcp://\S+ +CLOSED`, nodes[0].ctl(0, "listeners"))
	nodes[0].ctl(0, "undrain", "c02")
	require.Zero(t, f.settled()[1])
	require.Contains(t, nodes[0].ctl(0, "rebalance", "--rate", "1", "-y", "--no-wait"), "Running")
	require.Contains(t, nodes[2].ctl(0, "rebalance", "stop"), "Ended at")
	f.settled()
	nodes[0].ctl(0, "rebalance", "-y")
	f.requireEven()
	require.Regexp(t, `MESSAGES/S +TENANT\n\S+ `, nodes[0].ctl(0, "clients", "--sort", "rate", "-n", "3"))
	f.requireNothingLost()
}

func TestRebalanceWithTheDashboard(t *testing.T) {
	longtest.Only(t, "a browser, three processes, and the restart of one")
	t.Parallel()
	b := newBrowser(t)
	nodes := startCluster(t, 1_000_000)
	f := startFleet(t, nodes)
	require.Eventually(t, func() bool {
		return strings.Contains(nodes[0].request(200, "GET /api/v2/history", ""), "c01")
	}, patience, 200*time.Millisecond)
	f.restart(2)
	b.do(chromedp.Navigate(strings.TrimSpace(nodes[2].ctl(0, "dashboard"))))
	b.see(".node", "% CPU")
	// The page and its node are new, and the charts still have the time before the restart.
	b.do(chromedp.Evaluate[chromedp.Void](`void import("./live.js").then((m) => window.live = m)`))
	b.await(`window.live && live.cluster.history[0].time < Date.parse(
		live.cluster.status.nodes[2].report.started_at) / 1000`)
	b.open("Nodes")
	b.click(".heading button", "Rebalance")
	b.see("dialog", "20 would be disconnected")
	b.fill("rate", "5")
	b.shoot("rebalance-plan")
	b.confirm("Rebalance")
	b.see(".rebalance", "disconnected")
	b.shoot("rebalance")
	b.see(".rebalance", "the nodes are even")
	f.requireEven()

	b.click("tr:nth-child(2) button", "Drain")
	b.confirm("Drain")
	// The button appears when the drain starts, and would end it with clients left.
	require.Eventually(t, func() bool {
		var s adminapi.Status
		err := json.Unmarshal([]byte(nodes[0].request(200, "GET /api/v2/status", "")), &s)
		return err == nil && s.Nodes[1].Report != nil && s.Nodes[1].Report.Connected == 0
	}, patience, 200*time.Millisecond)
	b.click("td button", "Undrain")
	b.confirm("Undrain")
	require.Zero(t, f.settled()[1])
	f.held.Store(true) // so the rebalance waits for them, and is still running when it is stopped
	b.click(".heading button", "Rebalance")
	b.fill("rate", "1")
	b.confirm("Rebalance")
	b.click(".rebalance button", "Stop")
	b.confirm("Stop")
	b.see(".rebalance", "it was stopped")
	f.held.Store(false)
	f.requireNothingLost()
}

func TestRetiringANodeWithTheDashboard(t *testing.T) {
	longtest.Only(t, "a browser and three processes")
	t.Parallel()
	nodes := startCluster(t, 1_000_000)
	f := startFleet(t, nodes)
	b := nodes[0].dashboard()
	b.open("Nodes")
	const c03 = "main .card:first-of-type tbody tr:nth-child(3)"
	b.click(c03+" button", "Drain")
	b.see("dialog", "This sends 20 clients to the other nodes")
	b.confirm("Drain")
	b.see(c03+" .badge", "draining")
	b.await(element(c03+" a", "") + `.textContent === "0"`)
	b.see(".health .warn", "2 of 3 nodes serving")
	b.shoot("drained")

	nodes[2].Interrupt(t)
	b.click(c03+" button", "Remove")
	b.see("dialog", "Remove c03?")
	b.confirm("Remove")
	b.miss("main table b", "c03")
	b.see(".heading", "2 voters")
	b.shoot("removed")
	require.NotContains(t, nodes[1].ctl(0, "nodes"), "c03")
	b.open("Overview")
	b.see(".health .good", "2 of 2 nodes serving")
	f.requireNothingLost()
}
