//go:build integration

package compattest_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

// TestUpgradeWithAStream replaces the nodes one by one, and takes the first one back once. Meanwhile
// a stream grows, a Handler stays in the middle of it, and persistent readers go on at nodes of both
// versions. Then all nodes restart, so that the new version reads what both have stored.
func TestUpgradeWithAStream(t *testing.T) {
	releases := compattest.Releases()
	source, err := filepath.Abs("streamnode/main.go")
	require.NoError(t, err)
	released := buildFrom(t, checkoutRelease(t, releases[len(releases)-1]), source)
	current := buildFrom(t, "../../..", source)

	run := func(t *testing.T, flags ...string) {
		t.Helper()
		r := newStreamRoll(t)
		r.processes = startProcesses(t, released, append(flags, "-handler", r.url))
		r.grow(0)
		r.addReader(0, "away") // it returns only at the end
		r.addReader(1, "moving")
		for i, step := range rollSteps(released, current) {
			r.Stop(step.node)
			r.goOn((step.node + 1) % 3)
			r.nodes[step.node].start(t, step.program)
			r.AwaitServing(step.node)
			r.goOn(step.node)
			r.addReader(step.node, fmt.Sprint("joined-", i))
			r.read((step.node+1)%3, fmt.Sprint("joined-", i))
		}
		r.goOn(1)
		// The last node stops without a majority, and cannot store the Handler's position any more. Many
		// turns fit into the "second or two" that the Handler may then repeat.
		time.Sleep(3 * time.Second)
		r.replaceAll(current)
		r.goOn(2)
		for id := range r.readers {
			r.read(0, id)
		}
		r.handler.take(t, r.sent, r.nextHandled)
	}
	t.Run("log", func(t *testing.T) { run(t) })
	t.Run("snapshots", func(t *testing.T) { run(t, "-raft-snapshot-bytes", "32768") })
	t.Run("Redis", func(t *testing.T) {
		run(t, "-storage", "redis://"+testservers.Redis(t).Addr())
	})
}

// streamRoll has the nodes of a roll, and what is known about their stream. The payloads are
// the numbers of the messages.
type streamRoll struct {
	*processes
	sent    int
	readers map[string]*progress // by ClientID
	handler *progress
	url     string      // for the Handler
	handled chan string // the Handler waits until the test takes its message
}

// growth is the number of messages for each step of a roll.
const growth = 30

func newStreamRoll(t *testing.T) *streamRoll {
	t.Helper()
	r := &streamRoll{
		readers: make(map[string]*progress), handler: &progress{name: "the Handler"},
		handled: make(chan string),
	}
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		payload, err := io.ReadAll(req.Body)
		if err != nil {
			return // its node has stopped
		}
		select {
		case r.handled <- string(payload):
		case <-req.Context().Done():
		}
	}))
	t.Cleanup(server.Close)
	r.url = server.URL
	return r
}

func (r *streamRoll) grow(node int) {
	pub := r.client(r.t, node, fmt.Sprint("publisher", r.sent), false)
	for range growth {
		send(r.t, pub, 1, "devices/1", strconv.Itoa(r.sent))
		r.sent++
	}
	pub.Disconnect()
}

// goOn publishes at a node, and lets the moving reader take everything there. The Handler stays
// behind.
func (r *streamRoll) goOn(node int) {
	r.grow(node)
	r.read(node, "moving")
	r.handler.take(r.t, r.sent-growth/2, r.nextHandled)
}

// addReader subscribes a client to what is published from now on, and gives it its first messages.
// If it loses its position later, it starts at the end again, and so misses messages.
func (r *streamRoll) addReader(node int, id string) {
	c := r.client(r.t, node, id, false)
	c.Subscribe(1, "$stream/readings/$from=latest")
	r.readers[id] = &progress{name: id, next: r.sent, since: r.sent, before: r.sent}
	r.grow(node)
	r.takeAll(c, id)
	r.grow(node)
}

func (r *streamRoll) read(node int, id string) { r.takeAll(r.client(r.t, node, id, true), id) }

func (r *streamRoll) takeAll(c *mqtttest.Client, id string) {
	r.readers[id].take(r.t, r.sent, func() string {
		return string(mqtttest.Expect[*packets.Publish](c).Payload)
	})
	c.Disconnect()
}

func (r *streamRoll) nextHandled() string {
	select {
	case payload := <-r.handled:
		return payload
	case <-time.After(timelimit.Of(time.Minute)):
		require.FailNow(r.t, "the Handler has got no message", "it has handled %d", r.handler.next)
		return ""
	}
}

// progress is how far a reader has come. It may get copies of what it has taken in its last two
// turns, since a position is stored a moment after it has moved.
type progress struct {
	name          string
	next          int // the first message that it has not got
	since, before int // next, when its last turn began, and the turn before that
}

// take is a turn in which the reader takes messages until it has all before end.
func (p *progress) take(t *testing.T, end int, receive func() string) {
	t.Helper()
	earliest := p.before
	p.before = p.since
	p.since = p.next
	for p.next < end {
		n, err := strconv.Atoi(receive())
		require.NoError(t, err)
		require.LessOrEqual(t, n, p.next, "%s has missed messages", p.name)
		require.GreaterOrEqual(t, n, earliest, "%s has gone back from %d", p.name, p.next)
		p.next = max(p.next, n+1)
	}
}
