package behaviour_test

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// installation is a single broker or a cluster. A single broker stands for all nodes.
type installation struct {
	t       *testing.T
	cluster *clustertest.Cluster // nil for a single broker
	single  *shoal.Broker
	// restart starts all brokers again with what they have stored.
	restart func()
}

// named accepts everyone, with the User Name as the name of the Principal.
type named struct{}

func (named) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: c.UserName}, nil
}

// kinds are the kinds of sites, by where they keep sessions.
var kinds = []string{"memory", "storage", "replicated log", "shared store"}

func newInstallation(t *testing.T, kind string, opts ...shoal.Option) *installation {
	t.Helper()
	s := &installation{t: t, restart: func() {}}
	opts = append(opts, shoal.WithAuthenticator(named{}))
	if kind == "replicated log" || kind == "shared store" {
		s.startCluster(kind, opts)
		return s
	}
	start := func() {
		b, err := shoal.New(append(opts, shoal.WithMemoryOnly())...)
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		t.Cleanup(func() { require.NoError(t, b.Shutdown(context.WithoutCancel(t.Context()))) })
		s.single = b
	}
	if kind == "storage" {
		opts = append(opts, shoal.WithStorage(memory.New()))
		s.restart = func() {
			require.NoError(t, s.single.Shutdown(t.Context()))
			start()
		}
	}
	start()
	return s
}

func (s *installation) startCluster(kind string, opts []shoal.Option) {
	longtest.Cluster(s.t)
	where := clustertest.WithDisk()
	if kind == "shared store" {
		store := clustertest.NewSharedStorage()
		store.Page()
		where = clustertest.WithSharedStorage(store)
	}
	c := clustertest.New(s.t, 3, where, clustertest.WithBroker(func(int) []shoal.Option { return opts }))
	s.cluster = c
	s.restart = func() {
		for _, step := range []func(int){c.Kill, c.StartAgain, c.AwaitServing} {
			for i := range c.Nodes() {
				step(i)
			}
		}
	}
}

// forKinds runs a test in a bubble for each of some kinds.
func forKinds(t *testing.T, some []string, test func(t *testing.T, kind string)) {
	for _, kind := range longtest.Some(t, 2, some) {
		t.Run(kind, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, kind) }) })
	}
}

func (s *installation) broker(node int) *shoal.Broker {
	if s.cluster == nil {
		return s.single
	}
	return s.cluster.Node(node % 3).Broker()
}

func (s *installation) dial(node int) *mqtttest.Client {
	s.t.Helper()
	conn, err := s.broker(node).Dial(s.t.Context())
	require.NoError(s.t, err)
	return mqtttest.New(s.t, conn, packets.V5)
}

func connectOf(id string, expiry uint32) *packets.Connect {
	return &packets.Connect{
		ClientID: id, UserName: packets.Some("user of " + id),
		Properties: packets.Properties{SessionExpiryInterval: packets.Some(expiry)},
	}
}

const day = 24 * 60 * 60

// connect connects a client with a persistent session.
func (s *installation) connect(node int, id string) *mqtttest.Client {
	s.t.Helper()
	c := s.dial(node)
	c.Connect(connectOf(id, day))
	return c
}

// resume is connect for a session that must exist.
func (s *installation) resume(node int, id string) *mqtttest.Client {
	s.t.Helper()
	c := s.dial(node)
	require.True(s.t, c.Connect(connectOf(id, day)).SessionPresent, id)
	return c
}

// absent creates a session with a subscription, whose client is disconnected.
func (s *installation) absent(node int, id, filter string) {
	s.t.Helper()
	c := s.connect(node, id)
	c.Subscribe(2, filter)
	c.Disconnect()
}

func (s *installation) publish(topic, payload string) {
	s.t.Helper()
	require.NoError(s.t, s.broker(0).Publish(s.t.Context(),
		shoal.Message{TopicName: topic, Payload: []byte(payload), QoS: 1}))
}

// backup takes a backup from a node.
func (s *installation) backup(node int) ([]byte, shoal.BackupSummary) {
	s.t.Helper()
	var file bytes.Buffer
	taken, err := s.broker(node).Backup(s.t.Context(), &file, shoal.BackupOptions{})
	require.NoError(s.t, err)
	require.EqualValues(s.t, file.Len(), taken.Bytes)
	return file.Bytes(), taken
}

func (s *installation) tryRestore(file []byte) (shoal.BackupSummary, error) {
	return s.broker(1).Restore(s.t.Context(), bytes.NewReader(file), shoal.BackupOptions{})
}

// restored returns a new site with the contents of a backup.
func restored(t *testing.T, kind string, file []byte) *installation {
	t.Helper()
	s := newInstallation(t, kind)
	_, err := s.tryRestore(file)
	require.NoError(t, err)
	return s
}

// interrupted is a file that calls a function once, when it has got a text.
type interrupted struct {
	bytes.Buffer
	after string
	do    func()
}

func (w *interrupted) Write(p []byte) (int, error) {
	n, err := w.Buffer.Write(p)
	if do := w.do; do != nil && bytes.Contains(w.Bytes(), []byte(w.after)) {
		w.do = nil
		do()
	}
	return n, err
}
