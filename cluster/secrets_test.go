package cluster

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/network"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

var (
	oldSecret, newSecret = clusterapi.NewSecret(), clusterapi.NewSecret()
	threeNames           = []string{"c01", "c02", "c03"}
)

func (w *world) startThree() {
	for _, name := range threeNames {
		w.start(name)
	}
	w.formed(threeNames...)
}

// tapped is a Network that notices the name of a node, or the word "payload", in what it sends.
type tapped struct {
	Network
	plain *atomic.Bool
}

func (n tapped) look(p []byte) {
	if bytes.Contains(p, []byte("payload")) || bytes.Contains(p, []byte("c01#")) {
		n.plain.Store(true)
	}
}

func (n tapped) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.Network.Dial(ctx, addr)
	return tappedConn{c, n}, err
}

type tappedConn struct {
	net.Conn
	tap tapped
}

func (c tappedConn) Write(p []byte) (int, error) {
	c.tap.look(p)
	return c.Conn.Write(p)
}

// exchange sends a message to another node, and a command to the log.
func (w *world) exchange() {
	done := make(chan error, 1)
	w.nodes["c01"].Forward("c03", []byte("payload"), func(err error) { done <- err })
	require.NoError(w.t, <-done)
	_, err := w.nodes["c02"].Propose(context.Background(), []byte("payload"))
	require.NoError(w.t, err)
}

func TestSecretEncrypts(t *testing.T) {
	for name, tune := range map[string]func(*Config){
		"no secret":      func(c *Config) { c.Secrets = nil },
		"gossip":         func(*Config) {},
		"raft over gRPC": func(c *Config) { c.RaftOverGRPC = true },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				var plain atomic.Bool
				w.tune = func(c *Config) {
					c.Secrets = []string{oldSecret}
					c.Network = tapped{c.Network, &plain}
					tune(c)
				}
				w.startThree()
				w.exchange()
				require.Equal(t, name == "no secret", plain.Load())
			})
		})
	}
}

// Neither a node that tries the ports of another one, as it does when it is slow to find it, nor a
// health check has a wrong secret.
func TestOtherTrafficIsNoWrongSecret(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		var log logLines
		w.tune = func(c *Config) {
			c.Secrets = []string{oldSecret}
			c.Logger = log.logger()
		}
		w.start("c01")
		w.formed("c01")
		c := w.start("c02")
		w.formed("c01", "c02")
		self, err := w.nodes["c01"].Self()
		require.NoError(t, err)
		for _, addr := range []string{"10.0.0.1:7946", self.Attributes[AttributePeer]} {
			_, _, _ = c.describe(t.Context(), addr)
			for _, text := range []string{"GET / HTTP/1.1\r\n\r\n", "POST / HTTP/1.1\r\n\r\n"} {
				conn, err := c.cfg.Network.Dial(t.Context(), addr)
				require.NoError(t, err)
				_, _ = conn.Write([]byte(text))
				time.Sleep(time.Second)
				require.NoError(t, conn.Close())
			}
		}
		require.NotContains(t, log.String(), "different secret")
		require.Empty(t, c.Report().Problem)
	})
}

func TestWrongSecretIsReportedOnBothSides(t *testing.T) {
	const line = "another node has a different secret, or none"
	for name, tc := range longtest.Cases(t, map[string]struct {
		secrets   []string
		discovery bool
		theirs    string
	}{
		"another":                    {[]string{newSecret}, false, line},
		"another, with a Discovery":  {[]string{newSecret}, true, line},
		"too early at the front":     {[]string{newSecret, oldSecret}, false, line},
		"none":                       {nil, false, "another node has a secret, and this one has none"},
		"plain text at the front":    {[]string{clusterapi.NoSecret, oldSecret}, false, line},
		"plain text, with Discovery": {[]string{clusterapi.NoSecret, oldSecret}, true, ""},
	}, "another", "another, with a Discovery", "none") {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, w *world) {
				var ours, theirs logLines
				list := []string{oldSecret}
				log := &ours
				d := new(directory)
				w.tune = func(c *Config) {
					c.Secrets = list
					c.Logger = log.logger()
					if tc.discovery {
						c.Join = nil
						c.Discovery = d
					}
				}
				w.start("c01")
				w.formed("c01")
				require.NotContains(t, ours.String(), "secret")
				list = tc.secrets
				log = &theirs
				stranger := w.start("c02")
				time.Sleep(15 * time.Second)
				require.Contains(t, ours.String(), line)
				require.Contains(t, theirs.String(), tc.theirs)
				require.Contains(t, w.nodes["c01"].Report().Problem, line)
				require.Contains(t, stranger.Status().Reason, tc.theirs)
				require.NotContains(t, ours.String()+theirs.String(), oldSecret)
				require.Less(t, strings.Count(ours.String(), "\n"), 5, ours.String())
				require.False(t, stranger.Serving())
				require.NotContains(t, w.nodes["c01"].machine.nodesUp(), "c02")
				if len(tc.secrets) == 1 {
					require.NoError(t, stranger.SetSecrets([]string{oldSecret}))
					w.formed("c01", "c02")
				}
			})
		})
	}
}

// While a secret is replaced, no node stops serving, and all messages and commands arrive once and
// in order. Afterwards a connection that was made with the old secret is closed.
func TestSecretRotates(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		var said logLines
		w.tune = func(c *Config) {
			c.Secrets = []string{oldSecret}
			c.Logger = said.logger()
		}
		w.startThree()
		keys, err := network.Derive([]string{oldSecret})
		require.NoError(t, err)
		dial := network.TLSDialer(network.NewKeyring(keys, testLogger()), w.net.Host("former").Dial)
		var former net.Conn
		began := time.Now()
		var sent []string
		results := make(chan error, 1000)
		for _, list := range [][]string{
			{oldSecret, newSecret}, {newSecret, oldSecret}, {newSecret},
		} {
			for _, name := range threeNames {
				require.NoError(t, w.nodes[name].SetSecrets(list))
				if former == nil {
					former, err = dial(t.Context(), "10.0.0.1:9946")
					require.NoError(t, err)
				}
				for range 20 {
					sent = append(sent, strconv.Itoa(len(sent)))
					last := []byte(sent[len(sent)-1])
					w.nodes["c01"].Forward("c03", last, func(err error) { results <- err })
					_, err := w.nodes["c02"].Propose(t.Context(), last)
					require.NoError(t, err)
					time.Sleep(100 * time.Millisecond)
				}
			}
		}
		for range sent {
			require.NoError(t, <-results)
		}
		require.Equal(t, sent, w.nodes["c03"].machine.from("c01"))
		require.Len(t, w.nodes["c02"].machine.log(), len(sent))
		for _, n := range w.nodes {
			n.machine.locked(func() {
				for _, e := range n.machine.edges {
					require.False(t, e.at.After(began), "%s has stopped serving", n.name)
				}
			})
		}
		require.Empty(t, said.String())
		require.NoError(t, former.SetReadDeadline(time.Now().Add(time.Second)))
		_, err = new(bytes.Buffer).ReadFrom(former)
		require.NotErrorIs(t, err, os.ErrDeadlineExceeded)
		_, err = dial(t.Context(), "10.0.0.1:9946")
		require.ErrorContains(t, err, "another secret")
	})
}

// An open cluster gets its first secret by three rolling restarts.
func TestFirstSecret(t *testing.T) {
	bubble(t, func(t *testing.T, w *world) {
		var plain atomic.Bool
		var list []string
		w.tune = func(c *Config) {
			c.Secrets = list
			c.Network = tapped{c.Network, &plain}
		}
		w.startThree()
		for _, list = range [][]string{
			{clusterapi.NoSecret, newSecret}, {newSecret, clusterapi.NoSecret}, {newSecret},
		} {
			for _, name := range threeNames {
				w.nodes[name].stop(t)
				w.start(name)
				w.formed(threeNames...)
				w.exchange()
			}
			require.Equal(t, len(list) == 2, plain.Swap(false))
		}
	})
}

func TestSecretsAreChecked(t *testing.T) {
	for want, cfg := range map[string]Config{
		"Secrets: the secret is empty":    {Secrets: []string{""}},
		"Secrets: the secret is too weak": {Secrets: []string{"sesame"}},
		"Secrets: replaces TLS":           {Secrets: []string{oldSecret}, GossipKeys: [][]byte{gossipKey(1)}},
	} {
		cfg.Name = "c01"
		_, err := New(cfg).Self()
		require.ErrorContains(t, err, want)
	}
	require.ErrorContains(t, New(Config{Name: "c01"}).SetSecrets([]string{oldSecret}), "restart")
	c := New(Config{Name: "c01", Secrets: []string{oldSecret}})
	require.ErrorContains(t, c.SetSecrets([]string{clusterapi.NoSecret}), "restart")
	require.ErrorContains(t, c.SetSecrets(nil), "there is no secret")
	require.ErrorContains(t, c.SetSecrets([]string{oldSecret, clusterapi.NoSecret}), "restart")
	require.ErrorContains(t, c.SetGossipKeys([][]byte{gossipKey(1)}), "call SetSecrets")
}

// Nodes of all versions must derive the same keys.
func TestKeysOfASecret(t *testing.T) {
	keys, err := network.Derive([]string{"9f86d081884c7d659a2feaa0c55ad015"})
	require.NoError(t, err)
	require.Equal(t, "adafa6235ba8dc2680f827906ce1c94579ff754eb7fdd94557eeac28e24744d7 b3a81896",
		fmt.Sprintf("%x %s", keys.Gossip[0], keys.Fingerprints[0]))
}

// bindsLoopback opens its ports on 127.0.0.1, whatever BindIP is.
type bindsLoopback struct{ network.Real }

func (n bindsLoopback) Listen(string) (net.Listener, error) { return n.Real.Listen("127.0.0.1:0") }

func TestNodeBeyondLoopbackNeedsASecret(t *testing.T) {
	for _, cfg := range []Config{
		{BindIP: "192.0.2.1"},
		{BindIP: "0.0.0.0", AdvertiseIP: "127.0.0.1"},
		{BindIP: "192.0.2.1", GossipKeys: [][]byte{gossipKey(1)}},
		{BindIP: "192.0.2.1", Disposable: true},
	} {
		cfg.Name = "c01"
		_, err := New(cfg).Self()
		require.ErrorContains(t, err, `set the secret "none"`, "%+v", cfg)
	}
	c := New(Config{Name: "c01", BindIP: "192.0.2.1", Network: bindsLoopback{}, GossipPort: AnyPort})
	err := c.Start(t.Context(), shoal.Node{Name: "c01"}, newMachine())
	require.ErrorContains(t, err, `set the secret "none"`, "with a Network of the program")
	require.NoError(t, c.Close())
}

func TestOpenClusterWarns(t *testing.T) {
	certificate := newAuthority(t).node("node.test")
	keys := [][]byte{gossipKey(1)}
	none := []string{clusterapi.NoSecret}
	for name, tc := range map[string]struct {
		cfg  Config
		open bool
	}{
		"none":         {Config{Secrets: none}, true},
		"loopback":     {Config{BindIP: "127.0.0.1"}, false},
		"a secret":     {Config{Secrets: []string{oldSecret}}, false},
		"also none":    {Config{Secrets: []string{oldSecret, clusterapi.NoSecret}}, true},
		"only TLS":     {Config{TLS: certificate}, true},
		"only keys":    {Config{GossipKeys: keys, Secrets: none}, true},
		"TLS and keys": {Config{TLS: certificate, GossipKeys: keys}, false},
	} {
		t.Run(name, func(t *testing.T) {
			var said logLines
			cfg := tc.cfg
			cfg.BindIP = cmp.Or(cfg.BindIP, "192.0.2.1")
			cfg.Name = "c01"
			cfg.Network = bindsLoopback{}
			cfg.Logger = said.logger()
			cfg.GossipPort = AnyPort
			c := New(cfg)
			require.NoError(t, c.Start(t.Context(), shoal.Node{Name: "c01"}, newMachine()))
			require.Equal(t, tc.open, c.Report().Open)
			require.NoError(t, c.Close())
			require.Equal(t, tc.open, strings.Contains(said.String(), "the cluster is open"))
		})
	}
}

func TestNewClusterWithCertificatesNeedsAGossipKey(t *testing.T) {
	certificate := newAuthority(t).node("node.test")
	dir := t.TempDir()
	// run starts the only node, and waits up to limit until it serves.
	run := func(limit time.Duration, change func(*Config)) (*Cluster, error) {
		cfg := Config{
			Name: "c01", BindIP: "192.0.2.1", AdvertiseIP: "127.0.0.1", Network: bindsLoopback{},
			GossipPort: AnyPort, Dir: dir, Bootstrap: true, TLS: certificate,
		}
		change(&cfg)
		c := New(cfg)
		defer func() { require.NoError(t, c.Close()) }()
		self, err := c.Self()
		require.NoError(t, err)
		if err := c.Start(t.Context(), self, newMachine()); err != nil {
			return c, err
		}
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		wg.Go(func() { _ = c.Run(ctx, self, c.SetPeers) })
		if limit > 0 {
			require.Eventually(t, c.Serving, limit, 10*time.Millisecond)
		}
		return c, nil
	}
	long := timelimit.Of(20 * time.Second)
	_, err := run(long, func(*Config) {})
	require.ErrorContains(t, err, "GossipKeys")

	// This node may be the replacement of one in a running cluster, so it starts.
	c, err := run(0, func(c *Config) { c.Bootstrap, c.ExpectNodes = false, 3 })
	require.NoError(t, err)
	require.ErrorContains(t, c.mayCreate(), "GossipKeys")

	_, err = run(long, func(c *Config) { c.Secrets = []string{clusterapi.NoSecret} })
	require.NoError(t, err)
	_, err = run(long, func(*Config) {})
	require.NoError(t, err, "the cluster exists")
}
