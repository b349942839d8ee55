package compattest_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/dev/compattest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
)

// This file expects what releases since bb93a724 store: streams with the positions of their readers
// and handlers, and users with limits. record_streams_test.go writes it. The release had stored each
// position before it ended, so a reader must get no copy, and miss nothing.

var streamSets = []dataSet{
	{name: "streams-bolt", store: "bolt"},
	{name: "streams-bolt-crashed", store: "bolt", crashed: true},
	{name: "streams-badger", store: "badger"},
	{name: "streams-redis", store: "redis"},
	{name: "streams-cluster-redis", store: "redis", nodes: 3, crashed: true},
	{name: "streams-replicas", store: "redis", nodes: 3, disposable: true},
	{name: "streams-cluster-log", nodes: 3, crashed: true},
	{name: "streams-cluster-snapshot", nodes: 3, snapshot: true, crashed: true},
	{name: "streams-cluster-stopped", nodes: 3},
}

const streamsBackup = "streams-backup.zst"

// releasesWithStreams returns the releases that have the streamSets and the broadcastSets.
func releasesWithStreams() []string { return compattest.Releases()[7:] }

// TestStoredStreams opens the streams that each release has stored. The readers of one tenant go on
// at once, and the others only after a restart.
func TestStoredStreams(t *testing.T) { openStreams(t, quickSets) }

func openStreams(t *testing.T, wanted selection) {
	t.Parallel()
	for _, commit := range releasesWithStreams() {
		for _, set := range streamSets {
			if !wanted(commit, set) {
				continue
			}
			set.run(t, commit+"/"+set.name, func(t *testing.T) {
				dir := t.TempDir()
				extract(t, filepath.Join("testdata", commit, set.name+".tar.zst"), dir)
				first := startHistory(t, set, dir, owners[0])
				first.find(t, owners[0])
				first.storePositions(t, owners[0])
				set.stop(t, first.running, dir)

				second := startHistory(t, set, dir, owners...)
				second.findAgain(t, owners[0])
				for _, o := range owners[1:] {
					second.find(t, o)
				}
				second.findLimits(t)
			})
		}
	}
}

// TestStoredBackupWithStreams restores the same content from the backup of each release.
func TestStoredBackupWithStreams(t *testing.T) { restoreStreams(t, quickSets) }

func restoreStreams(t *testing.T, wanted selection) {
	t.Parallel()
	for _, commit := range releasesWithStreams() {
		data, err := compattest.ReadCompressed(filepath.Join("testdata", commit, streamsBackup))
		require.NoError(t, err)
		for name, set := range restoreTargets(t) {
			if !wanted(commit, set) {
				continue
			}
			set.run(t, commit+"/"+name, func(t *testing.T) {
				h := startHistory(t, set, t.TempDir())
				_, err := h.brokers[0].Restore(t.Context(), bytes.NewReader(data), shoal.BackupOptions{})
				require.NoError(t, err)
				for _, o := range owners {
					h.runHandlers(t, o)
					h.find(t, o)
				}
				h.findLimits(t)
			})
		}
	}
}

// owner has a history of its own in each stream. All owners use the same ClientIDs and topics, but
// their readers have stopped at different messages.
type owner struct {
	user, tenant string
	read         int // how many readings its readers and its first handler have taken
}

var owners = []owner{{"ann", "acme", 12}, {"bob", "bolts", 17}, {"tom", "", 23}}

func (o owner) prefix() string {
	if o.tenant == "" {
		return ""
	}
	return shoal.TenantPrefix(o.tenant)
}

const (
	// readingCount is the number of each owner's readings, which come from sensorCount devices in turn.
	readingCount, sensorCount = 40, 4
	// lateCount is how many readings before the end the second handler starts.
	lateCount = 3
	// logCount is the number of each owner's lines in the stream "logs", which keeps only some.
	logCount = 30
)

func (o owner) reading(i int) *packets.Publish {
	p := &packets.Publish{
		TopicName: fmt.Sprint("devices/", i%sensorCount), QoS: packets.QoS(1 + i%2),
		Payload: fmt.Appendf(nil, "%s %d", o.user, i),
	}
	if i%7 == 0 {
		p.Properties = properties()
	}
	return p
}

func logLine(i int) string { return fmt.Sprint(i, strings.Repeat(".", 1000)) }

// The subscriptions of the readers.
const (
	allReadings    = "$stream/readings/devices/#"
	newReadings    = "$stream/readings/$from=latest/devices/#"
	firstSensor    = "$stream/readings/$last=2/devices/1"
	secondSensor   = "$stream/readings/devices/2"
	allLogs        = "$stream/logs"
	subscriptionID = 42
)

// subscribeWithOffset returns a SUBSCRIBE that has its start in a User Property.
func subscribeWithOffset() *packets.Subscribe {
	return &packets.Subscribe{
		Subscriptions: []packets.Subscription{{TopicFilter: allReadings, QoS: 1}},
		Properties: packets.Properties{
			SubscriptionIdentifiers: []uint32{subscriptionID},
			UserProperties:          []packets.UserProperty{{Key: "stream-offset", Value: "latest"}},
		},
	}
}

// historian is a broker or a cluster whose nodes have built-in users and two streams.
type historian struct {
	running
	users   []*builtin.Users
	streams []*streams.Streams
	// handled has the messages for each handler, which waits until the test takes them.
	handled map[string]chan streams.Message
}

// startHistory starts the brokers, with the handlers of some owners.
func startHistory(t *testing.T, set dataSet, dir string, withHandlers ...owner) *historian {
	t.Helper()
	h := &historian{handled: make(map[string]chan streams.Message)}
	for _, o := range owners {
		h.handled[o.user] = make(chan streams.Message)
		h.handled[o.user+"-late"] = make(chan streams.Message)
	}
	for range max(1, set.nodes) {
		users, err := builtin.New(builtin.Config{})
		require.NoError(t, err)
		h.users = append(h.users, users)
		s, err := streams.New(streams.Config{Streams: []streams.Stream{
			{Name: "readings", Filters: []string{"devices/#"}},
			{Name: "logs", Filters: []string{"logs"}, MaxBytes: 8 << 10},
		}})
		require.NoError(t, err)
		h.streams = append(h.streams, s)
	}
	set.access = func(node int) []shoal.Option {
		opts := []shoal.Option{shoal.WithAuthenticator(h.users[node]), shoal.WithHook(h.streams[node])}
		for _, o := range withHandlers {
			opts = append(opts, shoal.WithService(h.handlers(node, o)...))
		}
		return opts
	}
	h.running = set.start(t, dir)
	for i, users := range h.users {
		users.Attach(h.brokers[i])
	}
	return h
}

// handlers returns the two handlers of an owner for a node.
func (h *historian) handlers(node int, o owner) []shoal.Service {
	handler := func(name string, last int) shoal.Service {
		q := streams.Query{Filter: o.prefix() + "devices/#", Last: last}
		return h.streams[node].Handler(name, "readings", q,
			func(ctx context.Context, m streams.Message) error {
				select {
				case h.handled[name] <- m:
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			})
	}
	return []shoal.Service{handler(o.user, 0), handler(o.user+"-late", lateCount)}
}

// runHandlers starts the handlers of an owner on all nodes, until the brokers stop.
func (h *historian) runHandlers(t *testing.T, o owner) {
	for node, b := range h.brokers {
		for _, s := range h.handlers(node, o) {
			background(t, func(ctx context.Context) {
				if err := b.RunService(ctx, s); err != nil {
					t.Errorf("handler %s: %v", s.Name, err)
				}
			})
		}
	}
}

// nextHandled lets a handler take its next message.
func (h *historian) nextHandled(t *testing.T, name string) (m streams.Message) {
	t.Helper()
	select {
	case m = <-h.handled[name]:
	case <-time.After(timelimit.Of(time.Minute)):
		require.FailNow(t, "no message for the handler "+name)
	}
	return m
}

// expectHandled lets a handler take some readings.
func (h *historian) expectHandled(t *testing.T, name string, o owner, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		m := h.nextHandled(t, name)
		require.Equal(t, string(o.reading(i).Payload), string(m.Payload), "handler %s", name)
		require.Equal(t, o.prefix()+o.reading(i).TopicName, m.TopicName)
	}
}

func loginOf(user, id string) *packets.Connect {
	return &packets.Connect{
		ClientID: id, UserName: packets.Some(user), Password: []byte("pw"),
		Properties: packets.Properties{SessionExpiryInterval: packets.Some[uint32](forever)},
	}
}

// login connects a client with a persistent session to node n.
func (h *historian) login(t *testing.T, n int, user, id string, present bool) *mqtttest.Client {
	t.Helper()
	v := packets.V5
	if id == "v3" {
		v = packets.V311
	}
	c := h.brokers.dial(t, n, v)
	ack := c.Connect(loginOf(user, id))
	require.Equal(t, present, ack.SessionPresent, "session present for %s of %s", id, user)
	return c
}

// visit connects a client without a session to node n.
func (h *historian) visit(t *testing.T, n int, user, id string) *mqtttest.Client {
	t.Helper()
	c := h.brokers.dial(t, n, packets.V5)
	c.Connect(&packets.Connect{
		ClientID: id, CleanStart: true, UserName: packets.Some(user), Password: []byte("pw"),
	})
	return c
}

func (h *historian) publishReadings(t *testing.T, o owner, from, to int) {
	t.Helper()
	c := h.visit(t, 0, o.user, "sensors")
	for i := from; i < to; i++ {
		publish(t, c, o.reading(i))
	}
	c.Disconnect()
}

func expectReading(t *testing.T, c *mqtttest.Client, o owner, i int) *packets.Publish {
	t.Helper()
	want := o.reading(i)
	return expect(t, c, 1, want.TopicName, string(want.Payload))
}

func expectReadings(t *testing.T, c *mqtttest.Client, o owner, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		expectReading(t, c, o, i)
	}
}

// entry is a message of a stream, as the release has reported it. The entries are stored with the
// data, in a table.
type entry struct {
	arrival
	Position uint64
}

func (h *historian) read(t *testing.T, node int, stream string, q streams.Query) (all []entry) {
	t.Helper()
	for m, err := range h.streams[node%len(h.streams)].Read(t.Context(), stream, q) {
		require.NoError(t, err)
		all = append(all, entry{arrivalOf(&m.Message), m.Position})
	}
	return all
}

// entries returns the whole history of an owner in both streams, by the name of the stream.
func (h *historian) entries(t *testing.T, node int, o owner) map[string][]entry {
	t.Helper()
	return map[string][]entry{
		"readings": h.read(t, node, "readings", streams.Query{Filter: o.prefix() + "devices/#"}),
		"logs":     h.read(t, node, "logs", streams.Query{Filter: o.prefix() + "logs"}),
	}
}

// find expects the streams, readers and handlers of an owner. It adds one reading, and lets each
// reader take everything. So a reader that has gone back or skipped a message fails.
func (h *historian) find(t *testing.T, o owner) {
	t.Helper()
	r, err := h.brokers[0].Table("observed").Get(t.Context(), o.user)
	require.NoError(t, err)
	var stored map[string][]entry
	require.NoError(t, json.Unmarshal(r.Value, &stored))
	require.Len(t, stored["readings"], readingCount)
	for node := range h.brokers {
		require.Equal(t, stored, h.entries(t, node, o))
	}
	require.Equal(t, []entry{stored["readings"][33], stored["readings"][37]},
		h.read(t, 1, "readings", streams.Query{Filter: o.prefix() + "devices/1", Last: 2}))

	const end = readingCount + 1
	h.publishReadings(t, o, readingCount, end)
	h.expectHandled(t, o.user, o, o.read, end)
	h.expectHandled(t, o.user+"-late", o, readingCount-lateCount, end)
	h.findPositions(t, o, stored["readings"])
	h.findTwoSubscriptions(t, o)
	h.findGap(t, o, stored["logs"])
	for n, reader := range []struct {
		id   string
		from int
	}{{"v3", o.read}, {"latest", o.read}, {"in-flight", 5}, {"connected", readingCount}, {"by-operator", 0}} {
		c := h.login(t, n, o.user, reader.id, true)
		expectReadings(t, c, o, reader.from, end)
		c.Disconnect()
	}

	// The same offset again is no wish to start anew.
	c := h.login(t, 0, o.user, "offset", true)
	c.SubscribeWith(subscribeWithOffset())
	for i := o.read; i < end; i++ {
		p := expectReading(t, c, o, i)
		require.Equal(t, []uint32{subscriptionID}, p.Properties.SubscriptionIdentifiers)
	}
	c.Disconnect()

	// These have read before, and their positions have ended with their subscriptions.
	for n, id := range []string{"unsubscribed", "cleaned"} {
		c := h.login(t, n, o.user, id, true)
		c.Subscribe(1, allReadings)
		expectReadings(t, c, o, 0, end)
		c.Disconnect()
	}
}

// findPositions expects that a reader gets each message with its position and its properties.
func (h *historian) findPositions(t *testing.T, o owner, stored []entry) {
	t.Helper()
	c := h.login(t, 2, o.user, "reader", true)
	for i := o.read; i < readingCount; i++ {
		got := expectReading(t, c, o, i).Properties
		position := strconv.FormatUint(stored[i].Position, 10)
		require.Contains(t, got.UserProperties, packets.UserProperty{Key: "stream-position", Value: position})
		want := o.reading(i).Properties
		require.Equal(t, want.CorrelationData, got.CorrelationData)
		require.Subset(t, got.UserProperties, want.UserProperties)
	}
	expectReading(t, c, o, readingCount)
	c.Disconnect()
}

// findTwoSubscriptions expects that each subscription of a session has a position of its own.
func (h *historian) findTwoSubscriptions(t *testing.T, o owner) {
	t.Helper()
	want := make(map[string][]string)
	count := 0
	for i := o.read; i < readingCount; i++ {
		if p := o.reading(i); p.TopicName == "devices/1" || p.TopicName == "devices/2" {
			want[p.TopicName] = append(want[p.TopicName], string(p.Payload))
			count++
		}
	}
	c := h.login(t, 1, o.user, "two", true)
	got := make(map[string][]string)
	for range count {
		p := mqtttest.Expect[*packets.Publish](c)
		got[p.TopicName] = append(got[p.TopicName], string(p.Payload))
	}
	require.Equal(t, want, got)
	c.Disconnect()
}

// findGap expects that a reader whose position is gone is told, and goes on with the oldest message.
func (h *historian) findGap(t *testing.T, o owner, stored []entry) {
	t.Helper()
	require.NotEmpty(t, stored)
	c := h.login(t, 0, o.user, "behind", true)
	require.Equal(t, "$stream/logs/$gap", mqtttest.Expect[*packets.Publish](c).TopicName)
	for _, e := range stored {
		expect(t, c, 1, "logs", e.Payload)
	}
	c.Disconnect()
}

// storePositions follows find. Readers and handlers may get again what they have taken in the last
// second before all nodes stop, and nothing shows when that has passed. So it waits, and then gives
// the handlers one more reading.
func (h *historian) storePositions(t *testing.T, o owner) {
	t.Helper()
	time.Sleep(timelimit.Of(1500 * time.Millisecond))
	h.publishReadings(t, o, readingCount+1, readingCount+2)
	for _, name := range []string{o.user, o.user + "-late"} {
		h.expectHandled(t, name, o, readingCount+1, readingCount+2)
	}
}

// findAgain follows storePositions and a restart. It expects that the readers and handlers do not
// return to the positions that the release had stored.
func (h *historian) findAgain(t *testing.T, o owner) {
	t.Helper()
	const before, last = readingCount + 1, readingCount + 2
	h.publishReadings(t, o, last, last+1)
	for _, name := range []string{o.user, o.user + "-late"} {
		m := h.nextHandled(t, name)
		if bytes.Equal(m.Payload, o.reading(before).Payload) {
			m = h.nextHandled(t, name)
		}
		require.Equal(t, string(o.reading(last).Payload), string(m.Payload), "handler %s", name)
	}
	for n, id := range []string{"reader", "v3", "latest"} {
		expectReadings(t, h.login(t, n, o.user, id, true), o, before, last+1)
	}
}

func limitedGroup() builtin.Group {
	return builtin.Group{
		Name: "fleet",
		Limits: builtin.Limits{
			Connections: 2, MessagesPerSecond: 1000, BytesPerSecond: 1 << 20, QueuedBytes: 2 << 20,
		},
	}
}

func limitedUsers(t *testing.T) []builtin.User {
	rules := accessRules(t, "allow both #")
	return []builtin.User{
		{Name: "lim", Groups: []string{"fleet"}, Rules: rules, Limits: builtin.Limits{QueuedMessages: 3}},
		{Name: "net", Rules: rules, Networks: []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}},
	}
}

// findLimits expects that the limits of a user and of its group are there, and apply.
func (h *historian) findLimits(t *testing.T) {
	t.Helper()
	users := h.users[len(h.users)-1]
	group, err := users.Group(t.Context(), "fleet")
	require.NoError(t, err)
	require.Equal(t, limitedGroup().Limits, group.Limits)
	for _, want := range limitedUsers(t) {
		got, err := users.Get(t.Context(), want.Name)
		require.NoError(t, err)
		got.Version = 0
		require.Equal(t, want, got)
	}
	require.True(t, h.brokers.dial(t, 0, packets.V5).TryConnect(loginOf("net", "net")).ReasonCode.IsError())

	// The offline client has two messages, and space for one more.
	pub := h.visit(t, 0, "tom", "commander")
	for _, payload := range []string{"third", "dropped"} {
		pub.Publish(1, "commands", payload)
	}
	c := h.login(t, 1, "lim", "limited", false) // it is told of its loss
	for _, payload := range []string{"first", "second", "third"} {
		expect(t, c, 1, "commands", payload)
	}
	c.ExpectQuiet()

	h.visit(t, 2, "lim", "second")
	ack := h.brokers.dial(t, 0, packets.V5).TryConnect(loginOf("lim", "third"))
	require.Equal(t, packets.QuotaExceeded, ack.ReasonCode)
}
