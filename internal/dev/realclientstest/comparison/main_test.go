//go:build integration

package comparison

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"math/big"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/testports"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

func TestMain(m *testing.M) {
	longtest.NotShort()
	leaktest.Main(m)
}

// scenario is something that clients do.
type scenario struct {
	name string
	run  func(s *scene)
	slow bool // it waits for seconds, or moves megabytes
	// only is what Shoal must show if the result of mosquitto depends on its timing.
	only string
}

func scenarios() []scenario {
	return slices.Concat(deviceScenarios(), linkScenarios(), homeScenarios(), browserScenarios(),
		tlsScenarios(), flowScenarios())
}

// TestComparison gives all scenarios the same brokers. They keep apart by topics and ClientIDs.
// The quick form has neither the cluster nor the slow scenarios.
func TestComparison(t *testing.T) {
	cert := rsaCertificate(t)
	brokers := []broker{startMosquitto(t, cert), startShoal(t, cert, 1)}
	intended := differences(t)
	long := longtest.Enabled(t)
	if long {
		brokers = append(brokers, startShoal(t, cert, 3))
	}
	var all sync.WaitGroup
	running := make(chan struct{}, 8)
	for i, sc := range scenarios() {
		if sc.slow && !long {
			continue
		}
		all.Go(func() {
			running <- struct{}{}
			defer func() { <-running }()
			t.Run(sc.name, func(t *testing.T) {
				saw := play(t, sc, "s"+strconv.Itoa(i), brokers)
				want, listed := intended[sc.name]
				if !listed {
					want = difference{saw[0], saw[0]}
				}
				if sc.only != "" {
					want.shoal = sc.only
				}
				require.NotEmpty(t, saw[0], "the scenario has noted nothing")
				require.Equal(t, []string{want.mosquitto, want.shoal, want.shoal}[:len(saw)], saw,
					"mosquitto, one node, three nodes")
			})
		})
	}
	all.Wait()
}

// play runs a scenario against all brokers at once, and returns what its clients saw.
func play(t *testing.T, sc scenario, prefix string, brokers []broker) []string {
	t.Helper()
	saw := make([]string, len(brokers))
	var all sync.WaitGroup
	for i, b := range brokers {
		all.Go(func() {
			t.Run(b.name, func(t *testing.T) {
				s := &scene{T: t, nodes: b.nodes, prefix: prefix}
				defer func() { saw[i] = strings.Join(s.notes, "; "); t.Log(saw[i]) }()
				sc.run(s)
			})
		})
	}
	all.Wait()
	return saw
}

// difference is what clients see of the two brokers.
type difference struct{ mosquitto, shoal string }

// differences reads the expected differences, by the names of their scenarios.
func differences(t *testing.T) map[string]difference {
	t.Helper()
	table, err := os.ReadFile("testdata/differences.txt")
	require.NoError(t, err)
	rows := make(map[string]difference)
	for line := range strings.Lines(string(table)) {
		if !strings.HasPrefix(line, "#") {
			cells := strings.Split(strings.TrimSpace(line), " | ")
			require.Len(t, cells, 3, line)
			rows[cells[0]] = difference{cells[1], cells[2]}
		}
	}
	return rows
}

func TestEachListedDifferenceHasAScenario(t *testing.T) {
	for name, d := range differences(t) {
		require.NotEqual(t, d.mosquitto, d.shoal, name)
		require.True(t, slices.ContainsFunc(scenarios(), func(s scenario) bool { return s.name == name }), name)
	}
}

// broker is mosquitto, or one or more nodes of Shoal.
type broker struct {
	name  string
	nodes []node
}

// node has the addresses of a node's listeners.
type node struct{ tcp, ws, tls string }

// rsaCertificate returns a certificate that old modems can use too.
func rsaCertificate(t *testing.T) tls.Certificate {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	require.NoError(t, err)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

func startMosquitto(t *testing.T, cert tls.Certificate) broker {
	t.Helper()
	_, certFile, keyFile := authtest.NewAuthority(t).Files(t, &cert)
	ports := testports.Reserve(t, 2)
	m := testservers.Mosquitto(t, "set_tcp_nodelay true",
		fmt.Sprintf("listener %d 127.0.0.1", ports[0]), "protocol websockets", "socket_domain ipv4",
		fmt.Sprintf("listener %d 127.0.0.1", ports[1]), "certfile "+certFile, "keyfile "+keyFile)
	return broker{"mosquitto", []node{{
		m.Addr(), fmt.Sprint("127.0.0.1:", ports[0]), fmt.Sprint("127.0.0.1:", ports[1]),
	}}}
}

// startShoal starts brokers with the default settings.
func startShoal(t *testing.T, cert tls.Certificate, n int) broker {
	t.Helper()
	started := broker{name: fmt.Sprint(n, " of Shoal")}
	var all []*shoal.Broker
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		var stopped sync.WaitGroup
		for _, b := range all {
			stopped.Go(func() { assert.NoError(t, b.Shutdown(ctx)) })
		}
		stopped.Wait()
	})
	var join []string
	for i := range n {
		opts := []shoal.Option{
			shoal.WithAnonymous(), shoal.WithTLSConfig(&tls.Config{Certificates: []tls.Certificate{cert}}),
			shoal.WithListen("tcp://127.0.0.1:0", "ws://127.0.0.1:0/", "tls://127.0.0.1:0"),
		}
		c := cluster.New(cluster.Config{
			Name: fmt.Sprint("n", i), Bootstrap: i == 0, GossipPort: cluster.AnyPort, Join: join,
			// No node is to be evicted because a busy machine let it wait.
			LeaseDuration: 15 * time.Second, HeartbeatTimeout: 3 * time.Second,
			ElectionTimeout: 3 * time.Second,
		})
		if n > 1 {
			opts = append(opts, shoal.WithCluster(c))
		}
		b, err := shoal.New(append(opts, shoal.WithMemoryOnly())...)
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		all = append(all, b)
		if n > 1 {
			join = append(join, c.Addr())
		}
		a := b.Addrs()
		started.nodes = append(started.nodes, node{a[0].String(), a[1].String(), a[2].String()})
	}
	for _, b := range all {
		require.NoError(t, b.Ready(t.Context()))
	}
	return started
}
