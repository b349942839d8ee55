//go:build integration

package handlertest

import (
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dev/loadtest/procstat"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

var profiles = flag.String("node-profiles", "", "a directory for the CPU profiles of the nodes")

var (
	shoalNode = &system{programtest.Binary{Name: "shoal-node", Main: nodeMain(runShoal)}, dialMQTT}
	natsNode  = &system{programtest.Binary{Name: "nats-node", Main: nodeMain(runNATS)}, dialNATS}
)

func TestMain(m *testing.M) { programtest.Main(m, &shoalNode.Binary, &natsNode.Binary) }

// system is a kind of node, with the way in which a device connects to it.
type system struct {
	programtest.Binary
	dial func(b *testing.B, address string, number int) device
}

// device is a connection that publishes readings of readingBytes.
type device interface {
	// publish sends a reading for each of the topics, and waits until all are acknowledged.
	publish(topics []int) error
}

const (
	readingBytes = 200
	topics       = 1000
)

// load says how the readings are published and handled.
type load struct {
	handler  string // "calls" for 64 at a time, or "batches" of up to 500
	takes    time.Duration
	readings int
	// Each connection has its share of the topics, and sends a reading for each of them at once.
	connections int
	rate        int // readings a second; 0 for as many as possible
}

// BenchmarkHandler measures how many readings a second get from the devices through a handler that
// takes 5 ms for a call. 50 gateways each publish for 20 devices.
func BenchmarkHandler(b *testing.B) {
	for _, handler := range []string{"calls", "batches"} {
		for _, nodes := range []int{1, 3} {
			b.Run(fmt.Sprintf("%s/nodes=%d", handler, nodes), func(b *testing.B) {
				var rates []float64
				for b.Loop() {
					l := load{handler: handler, takes: 5 * time.Millisecond, readings: 100_000, connections: 50}
					rate, _ := shoalNode.measure(b, nodes, l)
					rates = append(rates, rate)
				}
				b.ReportMetric(median(rates), "readings/s")
			})
		}
	}
}

// BenchmarkBesideJetStream measures the CPU of all nodes for a reading, from the device to a batch
// handler that does nothing. Each of 1,000 devices waits for the acknowledgement of its reading.
// Both systems have their default durability: Shoal syncs its disks first, and JetStream does not.
func BenchmarkBesideJetStream(b *testing.B) {
	for _, rate := range []int{1000, 10_000} {
		for _, nodes := range []int{1, 3} {
			b.Run(fmt.Sprintf("rate=%d/nodes=%d", rate, nodes), func(b *testing.B) {
				l := load{handler: "batches", readings: 5 * rate, connections: topics, rate: rate}
				var own, other []float64
				for b.Loop() {
					_, cpu := shoalNode.measure(b, nodes, l)
					own = append(own, cpu)
					_, cpu = natsNode.measure(b, nodes, l)
					other = append(other, cpu)
				}
				b.ReportMetric(median(own), "µs-shoal")
				b.ReportMetric(median(other), "µs-jetstream")
				b.ReportMetric(median(own)/median(other), "ratio")
			})
		}
	}
}

func median(list []float64) float64 { return slices.Sorted(slices.Values(list))[len(list)/2] }

// measure returns the readings a second, and the microseconds of CPU for each.
func (s *system) measure(b *testing.B, count int, l load) (rate, cpu float64) {
	b.Helper()
	ports := programtest.FreePorts(b, count*portsOfNode)
	nodes := s.start(b, ports, l)
	var devices []device
	for i := range l.connections {
		devices = append(devices, s.dial(b, address(ports, i%count, clientPort), i))
	}
	before, began := cpuOf(b, nodes), time.Now()
	var wg sync.WaitGroup
	for i, d := range devices {
		wg.Go(func() { assert.NoError(b, l.publish(d, i, began)) })
	}
	wg.Wait()
	require.Eventually(b, func() bool {
		return slices.ContainsFunc(nodes, func(p *programtest.Process) bool { return slices.Contains(p.Lines(), handledAll) })
	}, timelimit.Of(time.Minute), 5*time.Millisecond)
	elapsed, used := time.Since(began), cpuOf(b, nodes)-before
	for _, p := range nodes {
		p.Interrupt(b)
	}
	return float64(l.readings) / elapsed.Seconds(), float64(used.Microseconds()) / float64(l.readings)
}

func (s *system) start(b *testing.B, ports []int, l load) (nodes []*programtest.Process) {
	b.Helper()
	for i := range len(ports) / portsOfNode {
		cfg := nodeConfig{Number: i, Ports: ports, Handler: l.handler, Takes: l.takes, Readings: l.readings}
		if *profiles != "" {
			name := strings.ReplaceAll(b.Name(), "/", "-") + "-" + s.Name + strconv.Itoa(i)
			cfg.Profile = filepath.Join(*profiles, name)
		}
		nodes = append(nodes, s.Start(b, cfg.String()))
	}
	for _, p := range nodes {
		p.Await(b, isReady)
	}
	time.Sleep(2 * time.Second) // until all nodes vote
	return nodes
}

// publish sends the readings of one connection.
func (l load) publish(d device, number int, began time.Time) error {
	var own []int
	for topic := number; topic < topics; topic += l.connections {
		own = append(own, topic)
	}
	for sent := number; sent < l.readings; sent += topics {
		if l.rate > 0 {
			time.Sleep(time.Until(began.Add(time.Duration(sent) * time.Second / time.Duration(l.rate))))
		}
		if err := d.publish(own); err != nil {
			return err
		}
	}
	return nil
}

func cpuOf(b *testing.B, nodes []*programtest.Process) (sum time.Duration) {
	b.Helper()
	for _, p := range nodes {
		used, err := procstat.CPU(p.PID())
		require.NoError(b, err)
		sum += used
	}
	return sum
}
