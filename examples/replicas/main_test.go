//go:build integration

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/transport/client"
	"github.com/shoalmq/shoal/packets"
)

var service = programtest.Binary{Name: "replicas", Main: func(args []string) int {
	if err := serve(args); err != nil {
		log.Print(err)
		return 1
	}
	return 0
}}

func TestMain(m *testing.M) { programtest.Main(m, &service) }

const mostReplicas = 6

// deployment starts and ends replicas. They differ only in their ports for clients.
type deployment struct {
	t          *testing.T
	env        []string
	mqtt, http []int
	running    []replica // the oldest first
}

type replica struct {
	*programtest.Process
	slot int // the index of its ports
}

func (d *deployment) add(n int) {
	for slot := 0; n > 0; slot++ {
		if slices.ContainsFunc(d.running, func(r replica) bool { return r.slot == slot }) {
			continue
		}
		p := service.StartIn(d.t, d.t.TempDir(), d.env,
			"-mqtt", fmt.Sprint("127.0.0.1:", d.mqtt[slot]), "-http", fmt.Sprint("127.0.0.1:", d.http[slot]))
		d.running = append(d.running, replica{p, slot})
		n--
	}
	d.awaitReady()
}

// end sends a signal to the oldest replicas, all at once.
func (d *deployment) end(n int, s syscall.Signal) {
	for _, r := range d.running[:n] {
		r.Signal(d.t, s)
	}
	for _, r := range d.running[:n] {
		if code := r.Exit(d.t); s == syscall.SIGTERM {
			require.Zero(d.t, code, strings.Join(r.Lines(), "\n"))
		}
	}
	d.running = d.running[n:]
}

func (d *deployment) awaitReady() {
	for _, r := range d.running {
		require.EventuallyWithT(d.t, func(t *assert.CollectT) {
			url := fmt.Sprintf("http://127.0.0.1:%d/readyz", d.http[r.slot])
			request, err := http.NewRequestWithContext(d.t.Context(), http.MethodGet, url, nil)
			require.NoError(t, err)
			request.Close = true
			response, err := http.DefaultClient.Do(request)
			require.NoError(t, err)
			require.NoError(t, response.Body.Close())
			require.Equal(t, http.StatusOK, response.StatusCode)
		}, time.Minute, 50*time.Millisecond)
	}
}

// load publishes numbered readings. A persistent session collects them, and their confirmations.
type load struct {
	mu           sync.Mutex
	acknowledged []int64
	received     map[string]bool // by the first level of the topic and the number
}

func startLoad(t *testing.T, ports []int) *load {
	t.Helper()
	l := &load{received: make(map[string]bool)}
	first := programtest.Connect(t, ports[0], "collector", true)
	first.Subscribe(1, "sensors/#", "confirmed/#")
	first.Disconnect()
	publishers := &programtest.Publishers{
		Ports: ports, Clients: 6, QoS: 1, Allowed: new(atomic.Int64), Observe: l.observe,
	}
	collector := client.New(client.Config{Version: packets.V5, Receive: l.receive})
	ctx, stop := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	t.Cleanup(stop)
	wg.Go(func() { programtest.Stay(ctx, collector, "collector", ports, 0, nil, func() {}) })
	wg.Go(func() { publishers.Run(ctx, math.MaxInt32) })
	wg.Go(func() {
		for syncx.Sleep(ctx, 10*time.Millisecond) {
			// The load follows the machine: it has up to 500 readings a second, and 200 messages on their way.
			l.mu.Lock()
			publishers.Allowed.Store(min(publishers.Allowed.Load()+5, int64(len(l.received)/2+100)))
			l.mu.Unlock()
		}
	})
	return l
}

func (l *load) observe(number int64, _ time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged = append(l.acknowledged, number)
}

func (l *load) receive(_ context.Context, p *packets.Publish, accepted func(error)) {
	var reading struct {
		N int64 `json:"n"`
	}
	err := json.Unmarshal(p.Payload, &reading)
	level, _, _ := strings.Cut(p.TopicName, "/")
	l.mu.Lock()
	l.received[fmt.Sprint(level, reading.N)] = true
	l.mu.Unlock()
	accepted(err)
}

// awaitProgress waits until 100 more readings are acknowledged, and until all up to these have
// arrived with their confirmations. It returns their number.
func (l *load) awaitProgress(t *testing.T) int {
	t.Helper()
	l.mu.Lock()
	want := len(l.acknowledged) + 100
	l.mu.Unlock()
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		l.mu.Lock()
		defer l.mu.Unlock()
		require.GreaterOrEqual(t, len(l.acknowledged), want)
		for _, n := range l.acknowledged[:want] {
			require.True(t, l.received[fmt.Sprint("sensors", n)], "reading %d is missing", n)
			require.True(t, l.received[fmt.Sprint("confirmed", n)], "reading %d was not handled", n)
		}
	}, time.Minute, 100*time.Millisecond)
	return want
}

// The service is scaled, rolled and killed under load, and loses nothing that it has acknowledged.
func TestDeploys(t *testing.T) {
	longtest.Only(t, "it deploys several processes in real time")
	ports := programtest.FreePorts(t, 2*mostReplicas)
	d := &deployment{t: t, mqtt: ports[:mostReplicas], http: ports[mostReplicas:], env: []string{
		"REDIS_URL=redis://" + testservers.Redis(t).Addr(),
		"CLUSTER_SECRET=7c1f0b9e44a2d8356be09f17c3a5d2e86041fb97aa3c5d10e2748b6f9c03d5e1",
	}}
	d.add(1)
	l := startLoad(t, d.mqtt)
	for _, step := range []struct {
		name string
		do   func()
	}{
		{"one", func() {}},
		{"three", func() { d.add(2) }},
		{"a roll with surge", func() {
			for range 3 {
				d.add(1)
				d.end(1, syscall.SIGTERM)
			}
		}},
		{"blue/green", func() {
			d.add(3)
			d.end(3, syscall.SIGTERM)
		}},
		{"five", func() { d.add(2) }},
		{"four kills", func() { d.end(4, syscall.SIGKILL) }},
		{"three again", func() { d.add(2) }},
		{"none, and three", func() {
			d.end(3, syscall.SIGTERM)
			d.add(3)
		}},
	} {
		writer := programtest.Connect(t, d.mqtt[d.running[0].slot], "writer", false)
		require.False(t, writer.PublishRetained(1, "step", step.name).IsError())
		writer.Disconnect()
		began := time.Now()
		step.do()
		readings := l.awaitProgress(t)
		t.Logf("%s: %.1f s, %d readings so far", step.name, time.Since(began).Seconds(), readings)
		d.awaitReady()
		reader := programtest.Connect(t, d.mqtt[d.running[0].slot], "reader", false)
		reader.Subscribe(0, "step")
		reader.ExpectPublish("step", step.name)
		reader.Disconnect()
	}
}
