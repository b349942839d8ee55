package behaviour_test

import (
	"context"
	"iter"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/cluster/clustertest/internal/bubble"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/transport/wire"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

// operated is a single broker or a cluster of three. A single broker stands for all three nodes.
type operated struct {
	t       *testing.T
	cluster *clustertest.Cluster // nil for a single broker
	single  *shoal.Broker
	options []shoal.Option
	store   *crashing // of the single broker
}

// crashing is a Storage that loses all writes while crashed is set.
type crashing struct {
	shoal.Storage
	crashed atomic.Bool
}

func (s *crashing) Commit(ctx context.Context, ops []shoal.Op) error {
	if s.crashed.Load() {
		return nil
	}
	return s.Storage.Commit(ctx, ops)
}

func (s *crashing) Close() error { return nil }

// everywhere runs a test against a single broker with a store, and against both kinds of clusters.
// options may be nil. It is called once for each of the three.
func everywhere(t *testing.T, options func() []shoal.Option, fn func(t *testing.T, w *operated)) {
	t.Helper()
	t.Parallel()
	if options == nil {
		options = func() []shoal.Option { return []shoal.Option{shoal.WithAnonymous()} }
	}
	t.Run("single broker", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			w := &operated{t: t, store: &crashing{Storage: memory.New()}}
			w.options = append(options(), shoal.WithStorage(w.store))
			w.start()
			t.Cleanup(func() { require.NoError(t, w.single.Shutdown(context.Background())) })
			fn(t, w)
		})
	})
	for name, shared := range bubble.Stores(t) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				longtest.Cluster(t)
				own := options()
				opts := []clustertest.Option{clustertest.WithBroker(func(int) []shoal.Option { return own })}
				if shared {
					opts = append(opts, clustertest.WithSharedStorage(clustertest.NewSharedStorage()))
				}
				fn(t, &operated{t: t, cluster: clustertest.New(t, 3, opts...)})
			})
		})
	}
}

// inClusters runs a test against both kinds of clusters.
func inClusters(t *testing.T, fn func(t *testing.T, w *operated), opts ...clustertest.Option) {
	t.Helper()
	t.Parallel()
	bubble.Both(t, func(t *testing.T, c *clustertest.Cluster) { fn(t, &operated{t: t, cluster: c}) },
		opts...)
}

func (w *operated) start() {
	var err error
	w.single, err = shoal.New(append(w.options, shoal.WithMemoryOnly())...)
	require.NoError(w.t, err)
	require.NoError(w.t, w.single.Start(w.t.Context()))
}

func (w *operated) node(i int) *shoal.Broker {
	if w.cluster == nil {
		return w.single
	}
	return w.cluster.Node(i).Broker()
}

func (w *operated) name(i int) string {
	if w.cluster == nil {
		return ""
	}
	return w.cluster.Node(i).Name
}

// fail kills a node and waits for the failover, or restarts the single broker.
func (w *operated) fail(i int) {
	if w.cluster == nil {
		require.NoError(w.t, w.single.Shutdown(w.t.Context()))
		w.start()
		return
	}
	w.cluster.Kill(i)
	time.Sleep(5 * time.Second)
}

// crash is fail, except that a single broker stores nothing more before it restarts.
func (w *operated) crash(i int) {
	if w.cluster != nil {
		w.fail(i)
		return
	}
	w.store.crashed.Store(true)
	require.NoError(w.t, w.single.Shutdown(w.t.Context()))
	w.store.crashed.Store(false)
	w.start()
}

// remote is a connection with another remote address.
type remote struct {
	net.Conn
	addr net.Addr
}

func (r remote) RemoteAddr() net.Addr { return r.addr }

// dial returns a client with an IP address, before its CONNECT.
func (w *operated) dial(i int, ip string, v packets.Version) *mqtttest.Client {
	client, server := wire.Pipe("test")
	addr := &net.TCPAddr{IP: net.ParseIP(ip), Port: 4711}
	require.NoError(w.t, w.node(i).ServeConn(remote{server, addr}))
	return mqtttest.New(w.t, client, v)
}

type option func(*packets.Connect)

func clean(p *packets.Connect) {
	p.CleanStart = true
	p.Properties.SessionExpiryInterval = packets.Optional[uint32]{}
}

func user(name string) option { return func(p *packets.Connect) { p.UserName = packets.Some(name) } }

func will(delay uint32) option {
	return func(p *packets.Connect) {
		p.Will = &packets.Will{TopicName: "wills", Payload: []byte("gone"), QoS: 1}
		p.Will.Properties.WillDelayInterval = packets.Some(delay)
	}
}

func connectPacket(id string, opts ...option) *packets.Connect {
	p := &packets.Connect{ClientID: id}
	p.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
	for _, o := range opts {
		o(p)
	}
	return p
}

// connect connects a client to a node. Its session lasts for an hour, unless it is clean.
func (w *operated) connect(i int, id string, opts ...option) *mqtttest.Client {
	c := w.dial(i, "192.0.2.1", packets.V5)
	c.Connect(connectPacket(id, opts...))
	return c
}

// absent makes the session of a disconnected client on a node, with subscriptions of QoS 1.
func (w *operated) absent(i int, id string, filters ...string) {
	c := w.connect(i, id)
	if len(filters) > 0 {
		c.Subscribe(1, filters...)
	}
	c.Disconnect()
}

func (w *operated) publish(i int, topic string, payloads ...string) {
	for _, p := range payloads {
		require.NoError(w.t, w.node(i).Publish(w.t.Context(),
			shoal.Message{TopicName: topic, Payload: []byte(p), QoS: 1}))
	}
}

func (w *operated) retain(i int, names ...string) {
	for _, name := range names {
		require.NoError(w.t, w.node(i).Publish(w.t.Context(),
			shoal.Message{TopicName: name, Payload: []byte("kept"), QoS: 1, Retain: true}))
	}
}

func (w *operated) client(i int, id string) shoal.ClientDetail {
	w.t.Helper()
	d, err := w.node(i).Client(w.t.Context(), id, shoal.ClientOptions{})
	require.NoError(w.t, err)
	return d
}

// ids returns the ClientIDs that a node lists.
func (w *operated) ids(i int, q shoal.ClientQuery) []string {
	w.t.Helper()
	return project(collect(w.t, w.node(i).Clients(w.t.Context(), q)),
		func(c shoal.Client) string { return c.ClientID })
}

func collect[T any](t *testing.T, items iter.Seq2[T, error]) (list []T) {
	t.Helper()
	for item, err := range items {
		require.NoError(t, err)
		list = append(list, item)
	}
	return list
}

// paged returns the items of all pages of a size.
func paged[T any](t *testing.T, limit int, get func(shoal.Paging) (shoal.Page[T], error),
) (list []T) {
	t.Helper()
	for p := (shoal.Paging{Limit: limit}); ; {
		page, err := get(p)
		require.NoError(t, err)
		require.Empty(t, page.Unanswered)
		list = append(list, page.Items...)
		p.Cursor = page.Next
		if p.Cursor == "" {
			require.LessOrEqual(t, len(page.Items), limit)
			return list
		}
		require.Len(t, page.Items, limit)
	}
}

func project[T, U any](list []T, fn func(T) U) (out []U) {
	for item := range slices.Values(list) {
		out = append(out, fn(item))
	}
	return out
}

// rules refuses topics that start with "secret", lets the user "picky" read all but "a/hidden", and
// mounts the user "tenant".
type rules struct{}

func (rules) Authenticate(_ context.Context, c *shoal.Credentials) (*shoal.Principal, error) {
	switch c.UserName {
	case "stranger":
		return nil, &shoal.Error{ReasonCode: packets.BadUserNameOrPassword}
	case "tenant":
		return &shoal.Principal{Name: c.UserName, MountPoint: "acme"}, nil
	}
	return &shoal.Principal{Name: c.UserName}, nil
}

func (rules) Authorize(_ context.Context, r *shoal.AccessRequest) error {
	if len(r.Topic) >= 6 && r.Topic[:6] == "secret" {
		return &shoal.Error{ReasonCode: packets.NotAuthorized, Reason: "rule 7: deny secret/#"}
	}
	if r.Principal.Name == "picky" {
		r.Restrict([]shoal.TopicRule{{Filter: "a/hidden"}, {Filter: "#", Allow: true}})
	}
	return nil
}

func withRules(more ...shoal.Option) func() []shoal.Option {
	return func() []shoal.Option {
		return append([]shoal.Option{shoal.WithAuthenticator(rules{})}, more...)
	}
}

// queueOf returns the option that limits each queue to n messages.
func queueOf(n int) shoal.Option {
	return shoal.WithLimits(shoal.Limits{QueuedMessages: n})
}
