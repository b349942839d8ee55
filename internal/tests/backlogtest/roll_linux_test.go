//go:build integration

package backlogtest

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

const (
	nodeMemory = 256 << 20
	// refusalsWhenFull is the number of refusals in a row after which a node counts as full.
	refusalsWhenFull = 20
	// recovery is the time in which a running node must accept a client.
	recovery = 30 * time.Second
)

// TestFullFleetFitsAfterARoll fills three nodes until they refuse sessions, and restarts one after
// another. That leaves the sessions on two nodes, which must still have space for them.
func TestFullFleetFitsAfterARoll(t *testing.T) {
	if *program == "" {
		t.Skip("run by make fleet-roll")
	}
	t.Setenv("SHOAL_LIMITS_MEMORY", fmt.Sprint(nodeMemory>>20, "MiB"))
	d := deploy(t, setup{"cluster", 3, "1", nil})
	peak := d.peakMemory(func() {
		admitted := d.fillUntilRefused()
		require.NotEmpty(t, admitted)
		d.report("%d sessions are admitted", len(admitted))
		for i, n := range d.nodes {
			require.NoError(t, n.terminate(), "node %d stops", i)
			n.start()
			require.NoError(t, retry(patience, n.serves), "node %d has restarted", i)
			d.report("node %d has restarted", i)
		}
		for i, n := range d.nodes {
			require.NoError(t, retry(recovery, n.serves), "node %d after the roll", i)
		}
		for i, id := range admitted {
			finds := func() error { return d.node(i).findsSession(id) }
			require.NoError(t, retry(recovery, finds), id)
		}
		d.report("all sessions are present")
	})
	t.Logf("at most %d MB of memory", peak)
	require.LessOrEqual(t, peak*1e6, int64(nodeMemory))
}

// longFilters returns the filters of a client, which are also names of topics.
func longFilters(id string) []string {
	filters := make([]string, 40)
	for i := range filters {
		filters[i] = fmt.Sprintf("plant/%s/%d/%s", id, i, strings.Repeat("x", 200))
	}
	return filters
}

// fillUntilRefused creates sessions on each node until it refuses them, and returns the ClientIDs
// of those that have all their subscriptions.
func (d *deployment) fillUntilRefused() (admitted []string) {
	const workersPerNode = 8
	var next atomic.Int64
	var mu sync.Mutex
	var wg sync.WaitGroup
	for worker := range workersPerNode * len(d.nodes) {
		wg.Go(func() {
			for refusals := 0; refusals < refusalsWhenFull; {
				id := deviceID(int(next.Add(1)))
				c := dial(d.t, d.node(worker).addr, &packets.Connect{ClientID: id})
				c.subscribe(1, longFilters(id)...)
				if c.leave() != nil {
					refusals++
					time.Sleep(time.Second / 4)
					continue
				}
				refusals = 0
				mu.Lock()
				admitted = append(admitted, id)
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return admitted
}

// serves returns an error unless a new client gets its own message.
func (n *node) serves() error {
	c := dial(n.t, n.addr, &packets.Connect{ClientID: "newcomer", CleanStart: true})
	c.subscribe(1, "newcomer")
	return c.leaveAfterEcho("newcomer")
}

// findsSession returns an error unless a client finds its session, and its last subscription works.
func (n *node) findsSession(id string) error {
	c := dial(n.t, n.addr, &packets.Connect{ClientID: id})
	require.True(n.t, c.err != nil || c.present, "the session of %s is lost", id)
	filters := longFilters(id)
	return c.leaveAfterEcho(filters[len(filters)-1])
}

// leaveAfterEcho is leave after the client has published on a topic, and has got the message.
func (c *client) leaveAfterEcho(topic string) error {
	c.publish(topic, "x", false)
	if len(c.received) == 0 {
		c.await(packets.TypePublish)
	}
	return c.leave()
}

// retry calls try until it succeeds, or returns its error after a time limit.
func retry(limit time.Duration, try func() error) error {
	for end := time.Now().Add(limit); ; time.Sleep(time.Second / 4) {
		if err := try(); err == nil || time.Now().After(end) {
			return err
		}
	}
}
