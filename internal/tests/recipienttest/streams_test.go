package recipienttest

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
)

// The messages of these two rows wait in a stream, and not in a queue of the recipient.

var streamReader = &recipient{
	name: "a reader of a stream", session: "consumer", subscribe: subscribing("$stream/kept/#"), readsStream: true,
	api: []string{"streams.Streams.Read"},
	cells: map[column]cell{
		rightTaken:      all(losesRight("consumer", false), losesHistory(false)),
		rightFiltered:   all(losesRight("consumer", true), losesHistory(true)),
		rightWhileFull:  losesRightWhileFull,
		prefixForgotten: all(topicLacksPrefix("t/1", "$stream/kept/u/#"), readLacksPrefix),
		greedyTenant:    all(besideGreedyTenant(), keepsOwnHistory),
		queuedMessages:  atLimit(queuedMessages, noEffect),
		queuedBytes:     atLimit(queuedBytes, noEffect),
		totalBytes:      atLimit(totalBytes, noEffect),
		tenantBytes:     atLimit(tenantBytes, noEffect),
		backlogBytes:    streamFillsBacklog,
		deadLetterBytes: noDeadLetters,
		placesTaken:     whilePlacesAreTaken,
		packetSize:      tooLargeForReader,
		settingsRolled:  rolledForward,
		rollTakenBack:   rolledBack,
		consumerHangs:   all(listNames(true), toldOfGap),
		consumerIsSlow:  listNames(false),
		inExplain:       explainedWithoutQueue,
		inLists: shown("/api/v2/clients?min_queued=2&prefix=consumer", `"client_id":`,
			"/api/v2/client/messages?client_id=consumer", `(?s)("topic":"t/1".*){2}`), // those in flight
		inMetrics: testCase(func(t *testing.T, r *recipient) {
			s := start(t, r, settings{})
			s.works()
			assert.Contains(t, s.show("/metrics"), `shoal_stream_readers{stream="kept"} 1`)
			assert.Contains(t, s.show("/metrics"), `shoal_stream_read_total{stream="kept"} 1`)
			s.detach()
			assert.Contains(t, s.show("/metrics"), `shoal_stream_readers{stream="kept"} 0`)
		}),
		emptyArguments: all(readerIsRefused("$stream/", "$stream//t/#", "$stream/kept/$last=/t/#",
			"$stream/kept/$topic=/t/#", "$stream/kept/$topic=full", "$stream/kept/$topic=full/",
			"$stream/kept/$topic=full/$last=5"), refusesEmptyQuery(readWith)),
		impossibleFilters: all(readerIsRefused("$stream/missing/#", "$stream/+/t/#", "$share/g/$stream/kept/#",
			"$stream/kept/$last=-1/t/#", "$stream/kept/$last=5/$topic=full/t/#",
			"$stream/kept/$shoal/tenant/acme/t/#", "$stream/kept/$share/g/t/#"),
			refusesQueries(readWith)),
	},
}

var streamHandler = &recipient{
	name: "a stream's Handler", session: "$shoal/handler", readsStream: true,
	api: []string{"streams.Streams.Handler"},
	options: func(s *scene, n *node) []shoal.Option {
		handle := func(ctx context.Context, m streams.Message) error { return s.handle(ctx, m.Message) }
		return []shoal.Option{shoal.WithService(n.streams.Handler("handler", "kept", n.query(), handle))}
	},
	cells: map[column]cell{
		rightTaken:      losesRight("publisher", false),
		rightFiltered:   losesRight("publisher", true),
		rightWhileFull:  keepsAccepted,
		prefixForgotten: filterLacksPrefix("the stream's handler handler"),
		greedyTenant:    all(besideGreedyTenant(allTenants), keepsOwnHistory),
		queuedMessages:  atLimit(queuedMessages, noEffect),
		queuedBytes:     atLimit(queuedBytes, noEffect),
		totalBytes:      atLimit(totalBytes, noEffect),
		tenantBytes:     atLimit(tenantBytes, noEffect),
		backlogBytes:    streamFillsBacklog,
		deadLetterBytes: atDeadLetterLimit("subscription/handler"),
		placesTaken:     whilePlacesAreTaken,
		packetSize:      tooLargeForBroker,
		settingsRolled:  rolledForward,
		rollTakenBack:   rolledBack,
		consumerHangs:   statusNamesHung("the stream's handler handler has not returned"),
		consumerIsSlow:  statusNamesSlow("the stream's handler handler is 1m.* behind"),
		inExplain:       explainedWithoutQueue,
		inLists:         fallsBehind(true, settings{}, showing("/api/v2/bridges"), `"subscription/handler".*"oldest_age":7\d`),
		inMetrics: fallsBehind(true, settings{}, showing("/metrics"),
			`shoal_subscription_oldest_age_seconds{subscription="handler"} 7\d`),
		emptyArguments: all(refusesEmptyQuery(handleWith), func(t *testing.T, r *recipient) {
			emptyIDsSelectNothing(t, r, "subscription/handler").works()
		}),
		impossibleFilters: refusesQueries(handleWith),
	},
}

var streamBatches = streamHandler.variant(&recipient{
	name: "a stream's BatchHandler and options", api: []string{"streams.Streams.BatchHandler"},
	options: func(s *scene, n *node) []shoal.Option {
		handle := func(ctx context.Context, batch []streams.Message) error {
			var plain []shoal.Message
			for _, m := range batch {
				plain = append(plain, m.Message)
			}
			return s.handleBatch(ctx, plain)
		}
		return []shoal.Option{shoal.WithService(n.streams.BatchHandler("handler", "kept", n.query(), handle, batchOptions...))}
	},
})

// query returns the query of a handler. With several filters, it takes all that the stream keeps.
func (cfg settings) query() (q streams.Query) {
	if filters := cfg.ownFilters(); len(filters) == 1 {
		q.Filter = filters[0]
	}
	return q
}

// all runs several cases in one cell.
func all(cases ...testCase) testCase {
	return func(t *testing.T, r *recipient) {
		for _, c := range cases {
			c(t, r)
		}
	}
}

func showing(path string) func(*scene) string {
	return func(s *scene) string { return s.show(path) }
}

// losesHistory takes only the right to the stream. The reader waits, and then goes on where it was.
func losesHistory(filterOnDelivery bool) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{tenant: "acme", filterOnDelivery: filterOnDelivery})
		s.works()
		s.setRules("consumer", "allow both #")
		given := s.give("t/1", 3)
		require.Empty(t, s.received())
		s.setRules("consumer", allRights("consumer"))
		require.Equal(t, given, s.received())
	}
}

// readLacksPrefix reads the history of no tenant, which has none of a tenant's messages.
func readLacksPrefix(t *testing.T, r *recipient) {
	s := start(t, r, settings{tenant: "acme"})
	s.works()
	for filter, want := range map[string]int{"": 0, "#": 0, shoal.TenantPrefix("acme") + "#": 1} {
		got := 0
		for _, err := range s.node().streams.Read(t.Context(), "kept", streams.Query{Filter: filter}) {
			require.NoError(t, err)
			got++
		}
		assert.Equal(t, want, got, filter)
	}
}

// keepsOwnHistory lets a second tenant publish more than the stream keeps.
func keepsOwnHistory(t *testing.T, r *recipient) {
	s := start(t, r, settings{tenant: "acme", streamBytes: room})
	s.hang()
	s.detach()
	given := s.give("t/1", 10)
	require.Len(t, s.giveIn("beta", "t/1", flood), flood)
	s.attach()
	require.Equal(t, given, s.received())
}

// streamFillsBacklog is atLimit for a stream that may grow beyond the backlog. Reading removes
// nothing from it, so publishers are refused until an operator lowers its size. The status says why.
var streamFillsBacklog testCase = func(t *testing.T, r *recipient) {
	s := start(t, r, settings{tenant: "acme", onDisk: true, options: []shoal.Option{
		shoal.WithBacklogLimit(room), shoal.WithBacklogWindow(4),
	}})
	neighbourWorks := s.neighbour("beta")
	s.hang()
	s.detach()
	accepted := s.give("t/1", flood)
	require.NotEmpty(t, accepted)
	require.Less(t, len(accepted), flood)
	neighbourWorks()
	s.attach()
	require.Equal(t, accepted, s.received())
	require.Zero(t, s.lost())
	assert.Regexp(t, "the streams may grow to .* lower their maximum sizes", s.status())
	smaller := s.settings
	smaller.streamBytes = room / 8
	for i := range s.nodes {
		s.restart(i, smaller, func() {})
	}
	time.Sleep(10 * time.Second)
	s.attach()
	s.works()
}

// gapNotice starts the payload of the notice of a gap, which sorts after the names of messages.
const gapNotice = `{"stream":"kept"`

// toldOfGap lets the stream remove messages before the reader takes them.
func toldOfGap(t *testing.T, r *recipient) {
	s := start(t, r, settings{streamBytes: room})
	s.detach()
	given := s.give("t/1", flood)
	time.Sleep(time.Second)
	s.attach()
	got := s.received()
	last := len(got) - 1
	require.Contains(t, got[last], gapNotice)
	require.Equal(t, given[flood-last:], got[:last])
	assert.Contains(t, s.show("/metrics"), `shoal_stream_gaps_total{stream="kept"} 1`)
}

// tooLargeForReader is tooLargeForConsumer for a reader, which must also be told. The first message
// is in flight when the client returns with a lower Maximum Packet Size.
var tooLargeForReader testCase = func(t *testing.T, r *recipient) {
	s := start(t, r, settings{})
	isTold := func() {
		t.Helper()
		got := s.received()
		require.Len(t, got, 1)
		require.Contains(t, got[0], gapNotice)
	}
	limitTo := func(size uint32) {
		s.attach(func(p *packets.Connect) { p.Properties.MaximumPacketSize = packets.Some(size) })
	}
	s.give("t/1", 1)
	time.Sleep(time.Second)
	limitTo(500)
	isTold()
	s.give("t/1", 1)
	isTold()
	require.Equal(t, 2, s.lost())
	limitTo(60) // too small for the notice
	s.give("t/1", 1)
	require.Empty(t, s.received())
	s.attach()
	s.works()
}

// explainedWithoutQueue compares Explain with what happens to a message. No queue becomes full.
var explainedWithoutQueue testCase = func(t *testing.T, r *recipient) {
	s := start(t, r, settings{tenant: "acme", limits: fewBytes})
	explain := func(topic string) shoal.Explanation {
		x, err := s.broker().Explain(t.Context(), shoal.ExplainRequest{
			ClientID: s.sessionID(), Topic: shoal.TenantPrefix("acme") + topic, PayloadSize: 900,
		})
		require.NoError(t, err)
		return x
	}
	assert.Equal(t, shoal.VerdictDelivered, explain("t/1").Verdict, explain("t/1").Summary)
	assert.Equal(t, shoal.CauseNoMatchingFilter, explain("u/1").Cause, explain("u/1").Summary)
	s.hang()
	given := s.give("t/1", flood)
	s.give("u/1", 1)
	time.Sleep(s.patience())
	assert.Equal(t, shoal.VerdictDelivered, explain("t/1").Verdict, explain("t/1").Summary)
	require.Len(t, given, flood)
	require.Equal(t, given, s.received())
}

// readerIsRefused lets the consumer subscribe to wrong filters, and an operator for it.
func readerIsRefused(filters ...string) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{})
		for _, filter := range filters {
			sub := packets.Subscription{TopicFilter: filter, QoS: 1}
			ack := s.consumer.SubscribeWith(&packets.Subscribe{Subscriptions: []packets.Subscription{sub}})
			assert.True(t, ack.ReasonCodes[0].IsError(), filter)
			assert.NotEmpty(t, ack.Properties.ReasonString.Value, filter)
			require.Error(t, s.broker().SubscribeClient(t.Context(), "consumer", sub), filter)
		}
		s.works()
	}
}

// useQuery gives a query to the program's side of a stream, and returns the error.
type useQuery func(s *scene, stream string, q streams.Query) error

func readWith(s *scene, stream string, q streams.Query) error {
	for _, err := range s.node().streams.Read(s.t.Context(), stream, q) {
		return err
	}
	return nil
}

// handleWith runs a second handler for a moment.
func handleWith(s *scene, stream string, q streams.Query) error {
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Second)
	defer cancel()
	handler := s.node().streams.Handler("second", stream, q, func(context.Context, streams.Message) error { return nil })
	var reported error
	err := handler.Run(ctx, s.broker(), func(err error) { reported = err })
	if ctx.Err() != nil {
		return reported
	}
	return err
}

func refusesEmptyQuery(use useQuery) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{})
		require.ErrorIs(t, use(s, "", streams.Query{}), streams.ErrUnknown)
		require.NoError(t, use(s, "kept", streams.Query{}), "it reads all")
		s.works()
	}
}

// refusesQueries is refusesNeverMatching for a query, which has one filter and a start.
func refusesQueries(use useQuery) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{})
		for filter, word := range neverMatching {
			if err := use(s, "kept", streams.Query{Filter: filter}); assert.Error(t, err, filter) {
				assert.Regexp(t, word, strings.ReplaceAll(err.Error(), filter, ""), filter)
			}
		}
		for _, q := range []streams.Query{{Last: -1}, {Last: 1, From: 1}} {
			require.ErrorIs(t, use(s, "kept", q), shoal.ErrInvalidArgument, q)
		}
		require.ErrorIs(t, use(s, "missing", streams.Query{}), streams.ErrUnknown)
		s.works()
	}
}
