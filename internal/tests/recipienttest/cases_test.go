package recipienttest

import (
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/tenants"
)

// These cases work with any recipient. Their arguments say what a row expects.

// nameOf returns the payload of a message. The names sort in the order of their numbers.
func nameOf(tenant, topic string, number int) string {
	return fmt.Sprintf("%04d %s %s", number, tenant, topic)
}

// losesRight denies a user the topic t/1, and then allows it again. The consumer must not get the
// messages in between. With filtering on delivery, it still gets those of other topics.
func losesRight(user string, filterOnDelivery bool) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{tenant: "acme", filterOnDelivery: filterOnDelivery})
		s.works()
		s.setRules(user, allRights(user)+"; deny both t/1")
		s.give("t/1", 3)
		require.Empty(t, s.received())
		if filterOnDelivery {
			require.Equal(t, s.give("t/2", 2), s.received())
		}
		s.setRules(user, allRights(user))
		s.works()
		assert.Empty(t, s.status())
	}
}

// losesRightWhileFull denies a consumer that is offline and full the topic t/1. The consumer must
// then hold up no message for that topic, and get none when it returns.
var losesRightWhileFull testCase = func(t *testing.T, r *recipient) {
	for _, filterOnDelivery := range []bool{false, true} {
		s := start(t, r, settings{tenant: "acme", filterOnDelivery: filterOnDelivery, limits: fewMessages})
		s.detach()
		require.NotEmpty(t, s.give("t/1", flood))
		s.setRules("consumer", allRights("consumer")+"; deny subscribe t/1")
		time.Sleep(s.patience())
		require.NoError(t, s.publish(s.tenant, "t/1", "denied"))
		s.attach()
		require.Empty(t, s.received())
		s.setRules("consumer", allRights("consumer"))
		s.works()
	}
}

// keepsAccepted takes the publisher's right while its messages wait. They were accepted, so they
// still arrive.
var keepsAccepted testCase = func(t *testing.T, r *recipient) {
	s := start(t, r, settings{tenant: "acme"})
	s.hang()
	given := s.give("t/1", 5)
	s.setRules("publisher", "deny both #")
	require.Empty(t, s.give("t/1", 1))
	require.Equal(t, given, s.received())
}

// filterLacksPrefix gives a recipient in the program a filter without the prefix of its tenant.
func filterLacksPrefix(inStatus string) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{tenant: "acme", filters: []string{"t/#"}})
		require.Len(t, s.give("t/1", 1), 1)
		require.Empty(t, s.received())
		assert.Regexp(t, inStatus+`.* gets no message of a tenant.*\$shoal/tenant/\+/t/#`, s.status())
	}
}

// topicLacksPrefix lets the program publish and subscribe for a tenant's client without its prefix.
func topicLacksPrefix(topic, filter string) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{tenant: "acme"})
		b := s.broker()
		require.NoError(t, b.Publish(t.Context(), shoal.Message{TopicName: topic, QoS: 1}))
		require.Empty(t, s.received())
		x, err := b.Explain(t.Context(), shoal.ExplainRequest{ClientID: s.sessionID(), Topic: "t/1"})
		require.NoError(t, err)
		assert.Contains(t, x.Summary, "belongs to no tenant")

		without := packets.Subscription{TopicFilter: filter, QoS: 1}
		require.ErrorIs(t, b.SubscribeClient(t.Context(), "consumer", without), shoal.ErrNoSession)
		require.ErrorContains(t, b.SubscribeClient(t.Context(), s.sessionID(), without), shoal.TenantPrefix("acme"))
		s.detach()
		require.ErrorContains(t, b.SubscribeClient(t.Context(), s.sessionID(), without), shoal.TenantPrefix("acme"),
			"while the client is away")
		s.attach()
		s.works()
	}
}

// nameLacksPrefix protects a tenant's consumer by a name without its prefix.
func nameLacksPrefix(name string) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{tenant: "acme", protectedIn: new("")})
		assert.Regexp(t, `names without a session or a member.*"`+name+`".*\$shoal/tenant/`, s.status())
	}
}

// besideGreedyTenant lets a second tenant flood its own recipient of the same kind and name, while
// nothing is read. With the tenant "+" in filters, both have the same recipient in the program.
func besideGreedyTenant(filters ...string) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{
			tenant: "acme", filters: filters, limits: shoal.Limits{QueuedMessages: 60},
			options: []shoal.Option{shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: 100 * room})},
		})
		require.NoError(t, s.node().tenants.SetLimits(t.Context(), "beta",
			tenants.Limits{QueuedBytes: room, DelayedMessages: 10}))
		if r.subscribe != nil {
			r.subscribe(s.connect("beta", "consumer"))
		}
		s.hang()
		s.giveIn("beta", "t/1", 2*flood)
		time.Sleep(s.patience())
		given := s.give("t/1", 10)
		require.Len(t, given, 10)
		got := s.received()
		if filters != nil && r.subscribe == nil {
			got = slices.DeleteFunc(got, func(name string) bool { return strings.Contains(name, "beta") })
		}
		require.Equal(t, given, got)
	}
}

const (
	room  = 20_000 // bytes for about 20 messages
	flood = 80     // messages that reach each limit
)

var (
	fewMessages = shoal.Limits{QueuedMessages: 20}
	fewBytes    = shoal.Limits{QueuedBytes: room, MaximumPacketSize: 2000}
)

// outcome is what a limit does to the messages of a recipient that does not read.
type outcome string

const (
	drops    outcome = "drops"   // and counts them
	refuses  outcome = "refuses" // and loses none
	noEffect outcome = "no effect"
)

// atLimit floods a consumer that hangs. Unrelated clients must go on working, and so must the
// recipient afterwards.
func atLimit(limit column, want outcome) testCase { return atLimitWith(flood, limit, want) }

// atLimitWith is atLimit with another number of messages.
func atLimitWith(flood int, limit column, want outcome) testCase {
	return func(t *testing.T, r *recipient) {
		cfg := settings{tenant: "acme"}
		switch limit {
		case queuedMessages:
			cfg.limits = fewMessages
		case queuedBytes:
			cfg.limits = fewBytes
		case totalBytes:
			cfg.options = []shoal.Option{shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: room})}
		case backlogBytes:
			cfg.onDisk = true
			cfg.options = []shoal.Option{shoal.WithBacklogLimit(room), shoal.WithBacklogWindow(4)}
		}
		s := start(t, r, cfg)
		if limit == tenantBytes {
			require.NoError(t, s.node().tenants.SetLimits(t.Context(), "acme", tenants.Limits{QueuedBytes: room}))
		}
		neighbourWorks := s.neighbour("beta")
		s.hang()
		s.detach()
		accepted := s.give("t/1", flood/2)
		time.Sleep(s.patience())
		accepted = append(accepted, s.give("t/1", flood/2)...)
		time.Sleep(s.patience())
		neighbourWorks()
		s.attach()
		got := s.received()

		require.Subset(t, accepted, got)
		require.NotEmpty(t, got)
		require.Equal(t, len(accepted)-len(got), s.lost(), "each loss is counted")
		seen := noEffect
		if len(accepted) < flood {
			seen = refuses
		}
		if len(got) < len(accepted) {
			seen = drops
		}
		require.Equal(t, want, seen, "%d were accepted, and %d have arrived", len(accepted), len(got))
		s.works()
	}
}

// withDeadLetters returns a scene whose recipient has set n messages aside.
func withDeadLetters(t *testing.T, r *recipient, cfg settings, n int) *scene {
	t.Helper()
	s := start(t, r, cfg)
	s.setAside(true)
	require.Len(t, s.give("t/aside", n), n)
	require.Empty(t, s.received())
	s.setAside(false)
	return s
}

// atDeadLetterLimit sets more messages aside than are kept.
func atDeadLetterLimit(bridge string) testCase {
	return func(t *testing.T, r *recipient) {
		s := withDeadLetters(t, r, settings{options: []shoal.Option{shoal.WithDeadLetterLimits(room, 0)}}, flood)
		counts, err := s.broker().CountDeadLetters(t.Context(), shoal.DeadLetterQuery{Bridge: bridge})
		require.NoError(t, err)
		require.NotZero(t, counts.Dropped)
		require.EqualValues(t, flood, uint64(counts.Count)+counts.Dropped)
		assert.Contains(t, s.status(), "at the limit for the dead letters of")
		s.neighbour("")()
		s.works()
	}
}

// emptyIDsSelectNothing checks that an empty list of IDs is not taken for all dead letters.
func emptyIDsSelectNothing(t *testing.T, r *recipient, bridge string) *scene {
	t.Helper()
	s := withDeadLetters(t, r, settings{}, 3)
	b := s.broker()
	none := shoal.DeadLetterQuery{Bridge: bridge, IDs: []uint64{}}
	page, err := b.DeadLettersPage(t.Context(), none, shoal.Paging{})
	require.NoError(t, err)
	assert.Empty(t, page.Items)
	counts, err := b.CountDeadLetters(t.Context(), none)
	require.NoError(t, err)
	assert.Zero(t, counts.Count)
	n, err := b.ResendDeadLetters(t.Context(), none)
	require.NoError(t, err)
	assert.Zero(t, n)
	n, err = b.DiscardDeadLetters(t.Context(), none)
	require.NoError(t, err)
	require.Zero(t, n)

	page, err = b.DeadLettersPage(t.Context(), shoal.DeadLetterQuery{Bridge: bridge}, shoal.Paging{})
	require.NoError(t, err)
	require.Len(t, page.Items, 3)
	reason := page.Items[0].Reason
	for _, line := range []string{
		"DELETE /api/v2/dead-letters?ids=&bridge=" + bridge,
		"DELETE /api/v2/dead-letters?ids=&bridge=" + bridge + "&reason=" + url.QueryEscape(reason),
		fmt.Sprintf(`POST /api/v2/dead-letters/resend {"bridge":%q,"ids":"","reason":%q}`, bridge, reason),
		"GET /api/v2/dead-letters/count?ids=&bridge=" + bridge,
	} {
		assert.Equal(t, http.StatusBadRequest, s.request(line).Code, line)
	}
	require.Empty(t, s.received())
	n, err = b.DiscardDeadLetters(t.Context(), shoal.DeadLetterQuery{Bridge: bridge})
	require.NoError(t, err)
	require.Equal(t, 3, n, "a nil list is not set")
	return s
}

// whilePlacesAreTaken lets clients reach the limits of sessions, subscriptions and connections.
// The recipient must go on working, and its consumer may return.
var whilePlacesAreTaken testCase = func(t *testing.T, r *recipient) {
	s := start(t, r, settings{tenant: "acme", options: []shoal.Option{
		shoal.WithTotalLimits(shoal.TotalLimits{Sessions: 6, Subscriptions: 4}),
	}})
	s.works()
	neighbourWorks := s.neighbour("beta")
	require.NoError(t, s.node().tenants.SetLimits(t.Context(), "acme", tenants.Limits{Connections: 2, Sessions: 2}))
	greedy := s.connect("beta", "greedy")
	for i := 0; greedy.MaySubscribe(fmt.Sprint("more/", i)); i++ {
		require.Less(t, i, 4)
	}
	for _, tenant := range []string{"acme", "beta"} {
		for i := 0; s.try(tenant, fmt.Sprint("more", i)).Ack.ReasonCode == packets.Success; i++ {
			require.Less(t, i, 6)
		}
	}
	s.attach()
	s.works()
	neighbourWorks()
}

// tooLargeForConsumer gives a message that exceeds the Maximum Packet Size of the consumer. It must
// not hold up the next one.
func tooLargeForConsumer(want outcome) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{})
		s.attach(func(p *packets.Connect) { p.Properties.MaximumPacketSize = packets.Some(uint32(500)) })
		accepted := s.give("t/1", 1)
		require.Empty(t, s.received())
		require.Equal(t, want == drops, len(accepted) == 1)
		require.Equal(t, len(accepted), s.lost())
		s.attach()
		s.works()
	}
}

// tooLargeForBroker publishes a message that the broker does not accept.
var tooLargeForBroker testCase = func(t *testing.T, r *recipient) {
	s := start(t, r, settings{limits: fewBytes})
	err := s.broker().Publish(t.Context(), shoal.Message{TopicName: "t/1", QoS: 1, Payload: make([]byte, room)})
	require.Equal(t, packets.PacketTooLarge, shoal.ReasonCodeOf(err, packets.Success))
	s.works()
}

// rolled restarts some nodes one after another, with other settings or with the first ones again.
// No message that both versions match may be lost, and the last settings must be in force.
func rolled(alwaysClustered bool, forward, back []int) testCase {
	return func(t *testing.T, r *recipient) {
		clustered := alwaysClustered || longtest.Enabled(t)
		first := settings{clustered: clustered, onDisk: true, filters: []string{"t/#", "old/#"}}
		second := first
		second.filters = []string{"t/+", "new/#"}
		second.filterOnDelivery = true
		second.limits.QueuedMessages = 500
		second.options = []shoal.Option{shoal.WithSharedStrategy(shoal.SharedSticky)}
		s := start(t, r, first)
		var given []string
		give := func() {
			accepted := s.give("t/1", 2)
			require.Len(t, accepted, 2)
			given = append(given, accepted...)
		}
		restart := func(i int, cfg settings) {
			s.restart(i, cfg, give)
			give()
		}
		for _, i := range forward {
			restart(i, second)
		}
		for _, i := range back {
			restart(i, first)
		}
		s.attach()
		require.Equal(t, given, s.received())

		if r.options != nil && r.subscribe == nil || r.run != nil || r.readsStream { // the program has the filters
			byTopic := map[string][]string{"old/#": s.give("old/1", 1), "new/#": s.give("new/1", 1)}
			require.Equal(t, byTopic[s.filters[1]], s.received())
		}
		status, err := s.broker().ClusterStatus(t.Context())
		require.NoError(t, err)
		assert.Empty(t, status.Problems)
	}
}

var (
	// A quick run restarts a single broker instead.
	rolledForward = rolled(false, []int{0, 1, 2}, nil)
	rolledBack    = rolled(true, []int{0, 1}, []int{1, 0})
)

// fallsBehind lets the consumer take a message now and then, or none if it hangs. It is far from
// any limit. report says where an operator looks, and must have a text until it has caught up.
func fallsBehind(hangs bool, cfg settings, report func(*scene) string, text string) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, cfg)
		s.hang()
		given := s.give("t/1", 19)
		for range 7 {
			time.Sleep(10 * time.Second)
			if !hangs {
				s.step()
			}
		}
		assert.Regexp(t, text, report(s))
		require.Equal(t, given, s.received())
		time.Sleep(2 * time.Minute)
		assert.NotRegexp(t, text, report(s))
		assert.Empty(t, s.status())
	}
}

func statusNamesHung(text string) testCase { return fallsBehind(true, settings{}, oneLine, text) }
func statusNamesSlow(text string) testCase { return fallsBehind(false, settings{}, oneLine, text) }

// oneLine returns the status, which must not tell of the same trouble twice.
func oneLine(s *scene) string {
	status := s.status()
	assert.NotContains(s.t, status, "\n")
	return status
}

// listNames is for an ordinary client. The status does not name one that is behind, because any
// device may be; the list of the longest queues does.
func listNames(hangs bool) testCase {
	return fallsBehind(hangs, settings{}, func(s *scene) string {
		return s.show("/api/v2/clients?sort=queued&min_queued=1")
	}, `"client_id":"consumer"`)
}

// explained compares Explain with what happens to a message, until the queue is full.
func explained(whenFull outcome) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{tenant: "acme", limits: fewBytes})
		explain := func(topic string) shoal.Explanation {
			x, err := s.broker().Explain(t.Context(), shoal.ExplainRequest{
				ClientID: s.sessionID(), Topic: shoal.TenantPrefix("acme") + topic, PayloadSize: 900,
			})
			require.NoError(t, err)
			return x
		}
		assert.Equal(t, shoal.VerdictDelivered, explain("t/1").Verdict, explain("t/1").Summary)
		assert.Equal(t, shoal.CauseNoMatchingFilter, explain("u/1").Cause)
		s.works()
		s.hang()
		s.give("t/1", flood)
		time.Sleep(s.patience())
		accepted := s.give("t/1", 3)
		x := explain("t/1")
		assert.Equal(t, shoal.CauseQueueFull, x.Cause, x.Summary)
		assert.Equal(t, whenFull == drops, len(accepted) > 0)
		assert.Regexp(t, map[outcome]string{drops: "would be dropped|would be taken only if", refuses: "would be refused"}[whenFull], x.Summary)
	}
}

// shown lets three messages wait. The answer to each path must then match a regular expression,
// and no longer once they have arrived.
func shown(pathsAndTexts ...string) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{})
		s.hang()
		given := s.give("t/1", 3)
		for pair := range slices.Chunk(pathsAndTexts, 2) {
			assert.Regexp(t, pair[1], s.show(pair[0]), pair[0])
		}
		require.Equal(t, given, s.received())
		for pair := range slices.Chunk(pathsAndTexts, 2) {
			assert.NotRegexp(t, pair[1], s.show(pair[0]), pair[0])
		}
	}
}

// queueListed is shown for the lists that have each session.
func queueListed(session string, more ...string) testCase {
	id := url.QueryEscape(session)
	list, listed := "/api/v2/clients?min_queued=3&prefix="+id, `"client_id":`
	if strings.HasPrefix(session, "$shoal/") {
		list, listed = "/api/v2/consumers", `"queued":3,[^}]*"`+regexp.QuoteMeta(session)+`"`
	}
	return shown(append(more,
		list, listed,
		"/api/v2/client/messages?client_id="+id, `(?s)("topic":"t/1".*){3}`)...)
}

// neverMatching has filters for which the program can get no message, and a word of each error.
var neverMatching = map[string]string{
	"$stream/history/#":                    "streams",
	"$stream/history/$last=5/h/#":          "streams",
	"$share/g/$stream/history/#":           "share|streams",
	"$shoal/tenant/acme/$stream/history/#": "streams",
	"$shoal/tenant/+/$stream/history/#":    "streams",
	"$shoal/tenant/acme/$share/g/t/#":      "share",
	"$share/g/$share/g/t/#":                "share",
	"$shoal/tenant//t/#":                   "tenant",
	"$shoal/tenant/*/t/#":                  "tenant",
	"$shoal/tenant/acme":                   "tenant",
	"t/#/1":                                "#",
}

// refusesNeverMatching gives each such filter to a recipient in the program, beside a good one.
func refusesNeverMatching(subscribe func(s *scene, filters []string) error) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{})
		for filter, word := range neverMatching {
			if err := subscribe(s, []string{"good", filter}); assert.Error(t, err, filter) {
				assert.Regexp(t, word, strings.ReplaceAll(err.Error(), filter, ""), filter)
			}
		}
		require.NoError(t, subscribe(s, []string{"good", "$shoal/tenant/+/t/#", "$shoal/tenant/#"}))
		s.works()
	}
}

// refusesEmptyFilters gives no filter, and an empty one, to a recipient in the program.
func refusesEmptyFilters(t *testing.T, s *scene, subscribe func(s *scene, filters []string) error) {
	t.Helper()
	for _, filters := range [][]string{nil, {}, {""}} {
		require.Error(t, subscribe(s, filters), "%#v", filters)
	}
	s.works()
}

// refusesFilters lets the consumer subscribe to wrong filters, and an operator for it.
func refusesFilters(filters ...string) testCase {
	return func(t *testing.T, r *recipient) {
		s := start(t, r, settings{})
		for _, filter := range filters {
			err := s.broker().SubscribeClient(t.Context(), "consumer", packets.Subscription{TopicFilter: filter})
			require.Error(t, err, filter)
		}
		s.works()
	}
}

// refusesNames gives wrong names to WithRefuseWhenFull.
func refusesNames(names ...string) testCase {
	return func(t *testing.T, _ *recipient) {
		for _, name := range names {
			_, err := shoal.New(shoal.WithAnonymous(), shoal.WithRefuseWhenFull(name))
			require.ErrorContains(t, err, "WithRefuseWhenFull", name)
		}
	}
}
