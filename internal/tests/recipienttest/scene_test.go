package recipienttest

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/bridge/rules"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/disk"
	"github.com/shoalmq/shoal/storage/memory"
	"github.com/shoalmq/shoal/streams"
	"github.com/shoalmq/shoal/tenants"
)

var quiet = slog.New(slog.DiscardHandler)

// settings are those of a node. The zero value is a single broker with the default limits.
type settings struct {
	clustered bool
	onDisk    bool
	// tenant is that of the consumer and its publisher.
	tenant string
	// filters are those of a recipient in the program. The default is "t/#" in the tenant.
	filters []string
	// protectedIn is the tenant in the names for WithRefuseWhenFull. The default is tenant.
	protectedIn      *string
	filterOnDelivery bool
	limits           shoal.Limits
	options          []shoal.Option
	// consumerRoom limits the queue of the consumer's client alone, if it is not 0.
	consumerRoom int64
	// streamBytes is the MaxBytes of the stream of a recipient.
	streamBytes int64
}

func (cfg settings) ownFilters() []string {
	if cfg.filters == nil {
		return []string{shoal.TenantPrefix(cfg.tenant) + "t/#"}
	}
	return cfg.filters
}

// declaredStreams returns a stream that nobody reads, and the one of a recipient if it needs one.
func (cfg settings) declaredStreams(r *recipient) []streams.Stream {
	list := []streams.Stream{{Name: "history", Filters: []string{"h/#"}}}
	if !r.readsStream {
		return list
	}
	kept := streams.Stream{Name: "kept", MaxBytes: cfg.streamBytes}
	for _, filter := range cfg.ownFilters() {
		_, inTenant := shoal.SplitTenant(filter)
		kept.Filters = append(kept.Filters, inTenant)
	}
	return append(list, kept)
}

// protecting returns the option that protects a client or a group. kind is "client" or "group".
func (cfg settings) protecting(kind, name string) []shoal.Option {
	tenant := cfg.tenant
	if cfg.protectedIn != nil {
		tenant = *cfg.protectedIn
	}
	return []shoal.Option{shoal.WithRefuseWhenFull(kind + ":" + shoal.TenantPrefix(tenant) + name)}
}

// node has a broker with everything that a recipient may meet.
type node struct {
	settings
	b       *shoal.Broker
	users   *builtin.Users
	tenants *tenants.Manager
	later   *delayed.Publisher
	streams *streams.Streams
	rules   *rules.Engine // nil unless the recipient has created it
}

// scene has one recipient on a single broker or on three nodes.
type scene struct {
	t   *testing.T
	row *recipient
	settings
	cluster  *clustertest.Cluster // nil for a single broker
	nodes    [3]*node
	entry    int              // the node that the test uses
	consumer *mqtttest.Client // nil unless the recipient has a client, and that is connected

	dir        string // of the single broker
	stopSingle func()

	passwords  map[string]string           // by user
	publishers map[string]*mqtttest.Client // by tenant
	given      int                         // numbers the messages

	mu        sync.Mutex
	gate      chan struct{} // nil unless the consumer hangs
	setsAside bool          // the consumer makes a dead letter of each message
	got       []string
}

// start returns a scene whose recipient is ready for messages.
func start(t *testing.T, r *recipient, cfg settings) *scene {
	t.Helper()
	s := &scene{
		t: t, row: r, settings: cfg,
		passwords: make(map[string]string), publishers: make(map[string]*mqtttest.Client),
	}
	if cfg.clustered {
		s.cluster = clustertest.New(t, 3, clustertest.WithDisk(), clustertest.WithApplication(s.application))
		time.Sleep(3 * time.Second) // until all nodes vote
	} else {
		s.dir = t.TempDir()
		s.startSingle()
		t.Cleanup(func() { s.stopSingle() })
	}
	t.Cleanup(s.resume)
	awaitPrograms()
	s.attach()
	return s
}

// awaitPrograms lets the programs of the nodes start. The race detector needs synctest.Wait to know
// that what they have written may be read.
func awaitPrograms() {
	synctest.Sleep(time.Second)
}

func (s *scene) startSingle() {
	var store shoal.Storage = memory.New()
	if s.onDisk {
		store = disk.Open(filepath.Join(s.dir, "store"), disk.WithNoSync())
	}
	app := s.application(0)
	b, err := shoal.New(append(app.Options, shoal.WithStorage(store))...)
	require.NoError(s.t, err)
	require.NoError(s.t, b.Start(s.t.Context()))
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { assert.NoError(s.t, app.Run(ctx, b)) })
	s.stopSingle = func() {
		err := b.Shutdown(context.Background())
		cancel()
		running.Wait()
		require.NoError(s.t, err)
	}
}

// restart starts a node again with other settings. In a cluster, it calls meanwhile while the node
// is offline, with another node as the entry.
func (s *scene) restart(i int, cfg settings, meanwhile func()) {
	s.detach()
	s.settings = cfg
	clear(s.publishers)
	if s.clustered {
		s.cluster.Stop(i)
		s.entry = (i + 1) % 3
		meanwhile()
		clear(s.publishers)
		s.cluster.Restart(i)
		s.entry = i
	} else {
		s.stopSingle()
		s.startSingle()
	}
	awaitPrograms()
}

// application returns the program of a node, with the present settings.
func (s *scene) application(i int) clustertest.Application {
	n := &node{settings: s.settings}
	var err error
	n.users, err = builtin.New(builtin.Config{FilterOnDelivery: n.filterOnDelivery})
	require.NoError(s.t, err)
	n.tenants, err = tenants.New(tenants.Config{Logger: quiet})
	require.NoError(s.t, err)
	n.later, err = delayed.New(delayed.Config{MaxMessages: n.limits.QueuedMessages, MaxBytes: int64(n.limits.QueuedBytes)})
	require.NoError(s.t, err)
	n.streams, err = streams.New(streams.Config{Streams: n.declaredStreams(s.row)})
	require.NoError(s.t, err)
	options := append([]shoal.Option{
		shoal.WithAuthenticator(n.users), shoal.WithHook(n.tenants), n.later.Option(), shoal.WithHook(n.streams),
		shoal.WithLimits(n.limits),
		shoal.WithRefusalCodes(), // so that one connection can count the refused messages
	}, n.options...)
	if s.row.options != nil {
		options = append(options, s.row.options(s, n)...)
	}
	s.nodes[i] = n
	return clustertest.Application{Options: options, Run: func(ctx context.Context, b *shoal.Broker) error {
		n.b = b
		n.users.Attach(b)
		defer n.users.Close()
		if s.row.run != nil {
			if err := s.row.run(ctx, s, n); err != nil && ctx.Err() == nil {
				return err
			}
		}
		<-ctx.Done()
		return nil
	}}
}

func (s *scene) node() *node           { return s.nodes[s.entry] }
func (s *scene) broker() *shoal.Broker { return s.node().b }

// sessionID returns the full ClientID of the recipient's session.
func (s *scene) sessionID() string {
	if strings.HasPrefix(s.row.session, "$") {
		return s.row.session
	}
	return shoal.TenantPrefix(s.tenant) + s.row.session
}

// setRules replaces the access rules of a user in the tenant of the scene.
func (s *scene) setRules(user, text string) {
	s.t.Helper()
	list, err := builtin.ParseRules(text)
	require.NoError(s.t, err)
	_, err = s.node().users.Update(s.t.Context(),
		builtin.User{Name: s.tenant + user, Tenant: s.tenant, Rules: list, Version: shoal.AnyVersion})
	require.NoError(s.t, err)
	time.Sleep(time.Second) // a member returns to its group only after its check
}

// allRights are the rules of a new user. Only consumers may join the group, and read streams.
func allRights(user string) string {
	if user == "consumer" {
		return "allow both #; allow subscribe $share/workers/#; allow subscribe $stream/#"
	}
	return "allow both #"
}

// try connects a client with a persistent session. Its user has the same name.
func (s *scene) try(tenant, id string, changes ...func(*packets.Connect)) *mqtttest.Client {
	s.t.Helper()
	user := tenant + id
	if s.passwords[user] == "" {
		list, err := builtin.ParseRules(allRights(id))
		require.NoError(s.t, err)
		u := builtin.User{Name: user, Tenant: tenant, Rules: list}
		if id == "consumer" {
			u.Limits.QueuedMessages = s.consumerRoom
		}
		_, s.passwords[user], err = s.node().users.Create(s.t.Context(), u, "")
		require.NoError(s.t, err)
	}
	var conn net.Conn
	if s.clustered {
		conn = s.cluster.Dial(s.t, s.entry)
	} else {
		var err error
		conn, err = s.broker().Dial(s.t.Context())
		require.NoError(s.t, err)
	}
	p := &packets.Connect{ClientID: id, UserName: packets.Some(user), Password: []byte(s.passwords[user])}
	p.Properties.SessionExpiryInterval = packets.Some(uint32(3600))
	for _, change := range changes {
		change(p)
	}
	c := mqtttest.New(s.t, conn, packets.V5)
	c.Timeout = time.Minute
	c.TryConnect(p)
	return c
}

func (s *scene) connect(tenant, id string, changes ...func(*packets.Connect)) *mqtttest.Client {
	s.t.Helper()
	c := s.try(tenant, id, changes...)
	require.Equal(s.t, packets.Success, c.Ack.ReasonCode, id)
	return c
}

// attach connects the consumer, if the recipient has one. It takes few messages at a time, so that
// the others wait in its queue.
func (s *scene) attach(changes ...func(*packets.Connect)) {
	s.t.Helper()
	if s.row.subscribe == nil {
		return
	}
	_, err := s.broker().Client(s.t.Context(), shoal.TenantPrefix(s.tenant)+"consumer", shoal.ClientOptions{})
	s.consumer = s.connect(s.tenant, "consumer", append(changes, func(p *packets.Connect) {
		p.Properties.ReceiveMaximum = packets.Some(uint16(2))
	})...)
	if errors.Is(err, shoal.ErrNoSession) { // after a loss, a session is there without being present
		s.row.subscribe(s.consumer)
	}
}

// detach disconnects the consumer, if the recipient has one.
func (s *scene) detach() {
	if s.consumer != nil {
		s.consumer.Close()
		s.consumer = nil
		time.Sleep(time.Second)
	}
}

// publish publishes with QoS 1, as a client of a tenant.
func (s *scene) publish(tenant, topic, payload string) error {
	if s.publishers[tenant] == nil {
		s.publishers[tenant] = s.connect(tenant, "publisher")
	}
	if code := s.publishers[tenant].Publish(1, topic, payload); code.IsError() {
		return &shoal.Error{ReasonCode: code}
	}
	return nil
}

// give is giveIn for the tenant of the scene.
func (s *scene) give(topic string, n int) []string { return s.giveIn(s.tenant, topic, n) }

// giveIn sends n messages of about a kilobyte on their way, and returns the names of those that
// were accepted.
func (s *scene) giveIn(tenant, topic string, n int) (accepted []string) {
	give := s.row.give
	if give == nil {
		give = (*scene).publish
	}
	for range n {
		s.given++
		name := nameOf(tenant, topic, s.given)
		if give(s, tenant, topic, name+strings.Repeat(" ", 850)) == nil {
			accepted = append(accepted, name)
		}
		time.Sleep(5 * time.Millisecond)
	}
	return accepted
}

// take gets a message for the program. It blocks while the consumer hangs, and returns false for a
// message that is to be dead-lettered.
func (s *scene) take(ctx context.Context, m *shoal.Message) (keep bool, err error) {
	s.mu.Lock()
	gate := s.gate
	s.mu.Unlock()
	if gate != nil {
		select {
		case <-gate:
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.setsAside {
		s.got = append(s.got, strings.TrimSpace(string(m.Payload)))
	}
	return !s.setsAside, nil
}

// handle is take for a function that dead-letters a message by its error.
func (s *scene) handle(ctx context.Context, m shoal.Message) error {
	keep, err := s.take(ctx, &m)
	if err == nil && !keep {
		return shoal.SetAside("bad")
	}
	return err
}

// handleBatch is take for a function that gets batches.
func (s *scene) handleBatch(ctx context.Context, batch []shoal.Message) error {
	for _, m := range batch {
		keep, err := s.take(ctx, &m)
		if err != nil {
			return err
		}
		if !keep {
			m.SetAside("bad")
		}
	}
	return nil
}

// hang makes the consumer take no more messages until received is called. A client reads only then
// anyway.
func (s *scene) hang() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.gate = make(chan struct{})
}

// step lets a consumer that hangs take one message.
func (s *scene) step() {
	if s.consumer == nil {
		s.gate <- struct{}{}
		return
	}
	s.note(s.consumer.Receive())
}

func (s *scene) note(p *packets.Publish) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.got = append(s.got, strings.TrimSpace(string(p.Payload)))
}

func (s *scene) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.gate != nil {
		close(s.gate)
		s.gate = nil
	}
}

func (s *scene) setAside(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setsAside = on
}

// patience is longer than the pauses between two attempts to deliver, which a rule lets grow to
// 30 seconds. Waiting costs more in a cluster, where no case lets a delivery fail.
func (s *scene) patience() time.Duration {
	if s.clustered {
		return 3 * time.Second
	}
	return 35 * time.Second
}

// received lets the consumer take all messages, and returns their names since the last call. Each
// is there once, in order.
func (s *scene) received() []string {
	s.resume()
	if s.consumer == nil {
		time.Sleep(s.patience())
	} else {
		for _, p := range s.consumer.Stashed() {
			s.note(p)
		}
	}
	for s.consumer != nil {
		next, _ := s.consumer.Read(s.patience())
		p, ok := next.(*packets.Publish)
		if !ok {
			break
		}
		s.note(p)
		s.consumer.Send(&packets.PubAck{PacketID: p.PacketID})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	got := slices.Compact(slices.Sorted(slices.Values(s.got)))
	s.got = nil
	return got
}

// works checks that a new message reaches the recipient, and nothing else does.
func (s *scene) works() {
	s.t.Helper()
	given := s.give("t/1", 1)
	require.Len(s.t, given, 1, "the message is refused")
	require.Equal(s.t, given, s.received())
}

// neighbour connects two clients that have nothing to do with the recipient. The result checks that
// they still exchange messages.
func (s *scene) neighbour(tenant string) (works func()) {
	from, to := s.connect(tenant, "neighbour1"), s.connect(tenant, "neighbour2")
	to.Subscribe(1, "other")
	return func() {
		s.t.Helper()
		require.Equal(s.t, packets.Success, from.Publish(1, "other", "x"), "an unrelated client is refused")
		require.Equal(s.t, 1, to.Count(time.Second), "an unrelated client gets nothing")
	}
}

// status returns the problems and the warnings, one on each line.
func (s *scene) status() string {
	status, err := s.broker().ClusterStatus(s.t.Context())
	require.NoError(s.t, err)
	return strings.Join(append(status.Problems, status.Warnings...), "\n")
}

// lost returns how many accepted messages the broker has counted as dropped.
func (s *scene) lost() (n int) {
	m := s.broker().Metrics()
	for reason, count := range m.Dropped {
		n += int(count - m.PublishesRefused[reason])
	}
	return n
}

// request sends a request of an operator to the HTTP API. line is the method, the path and perhaps
// the body.
func (s *scene) request(line string) *httptest.ResponseRecorder {
	const token = "0123456789abcdefghij"
	n := s.node()
	cfg := admin.Config{
		Broker: n.b, Delayed: n.later, Streams: n.streams, Logger: quiet,
		Tokens: []admin.Token{{Name: "olga", Role: admin.RoleOperate, Secret: token}},
	}
	if n.rules != nil {
		cfg.Rules = n.rules
	}
	h, err := admin.New(cfg)
	require.NoError(s.t, err)
	method, rest, _ := strings.Cut(line, " ")
	path, body, _ := strings.Cut(rest, " ")
	r := httptest.NewRequestWithContext(s.t.Context(), method, "http://localhost"+path, strings.NewReader(body))
	r.Header.Set("Authorization", "Bearer "+token)
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w
}

// show returns the answer to a GET that must succeed.
func (s *scene) show(path string) string {
	s.t.Helper()
	w := s.request("GET " + path)
	require.Equal(s.t, http.StatusOK, w.Code, w.Body)
	return w.Body.String()
}
