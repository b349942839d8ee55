package rules_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/bridgetest"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/bridge/mqtt"
	"github.com/shoalmq/shoal/bridge/rules"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/bridge/webhook"
	"github.com/shoalmq/shoal/cluster/clustertest"
	"github.com/shoalmq/shoal/internal/testkit/leaktest"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/storage/memory"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

var silent = slog.New(slog.DiscardHandler)

// node is a broker with its engine.
type node struct {
	*rules.Engine
	b    *shoal.Broker
	t    *testing.T
	stop func() // ends the engine, and not the broker
}

func start(t *testing.T, fixed []spec.Rule, opts ...shoal.Option) *node {
	t.Helper()
	b, err := shoal.New(append(opts, shoal.WithMemoryOnly(), shoal.WithAnonymous(),
		shoal.WithLogger(silent))...)
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	t.Cleanup(func() { bridgetest.Stop(t, b) })
	return run(t, b, fixed)
}

func run(t *testing.T, b *shoal.Broker, fixed []spec.Rule) *node {
	t.Helper()
	e, err := rules.New(b, rules.Config{Rules: fixed, Logger: silent})
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { e.Run(ctx) })
	n := &node{e, b, t, func() { cancel(); wg.Wait() }}
	t.Cleanup(n.stop)
	require.NoError(t, e.Ready(t.Context()))
	return n
}

func (n *node) publish(topic string, payloads ...string) {
	n.t.Helper()
	for _, p := range payloads {
		require.NoError(n.t, n.b.Publish(n.t.Context(),
			shoal.Message{TopicName: topic, Payload: []byte(p), QoS: 1}))
	}
}

func (n *node) put(r spec.Rule) spec.Rule {
	n.t.Helper()
	r, err := n.Put(n.t.Context(), r)
	require.NoError(n.t, err)
	return r
}

func (n *node) list() spec.List {
	n.t.Helper()
	l, err := n.List(n.t.Context())
	require.NoError(n.t, err)
	return l
}

// watch returns a function with the messages that come until there is a pause, as "topic payload".
// It is for virtual time.
func (n *node) watch(filters ...string) func() []string {
	sub, err := n.b.Subscribe(n.t.Context(), filters, shoal.SubscribeOptions{QoS: 2, Buffer: 20_000})
	require.NoError(n.t, err)
	return func() (got []string) {
		for {
			ctx, cancel := context.WithTimeout(n.t.Context(), 15*time.Second)
			m, err := sub.Next(ctx)
			cancel()
			if err != nil {
				return got
			}
			var l delivery.Letter
			if m.TopicName[0] == '$' && json.Unmarshal(m.Payload, &l) == nil {
				m.Payload = fmt.Appendf(nil, "%s: %s", l.Message.Payload, l.Reason)
			}
			got = append(got, m.TopicName+" "+string(m.Payload))
		}
	}
}

func republish(name, filter, topic string) spec.Rule {
	return spec.Rule{Name: name, Filters: []string{filter}, Actions: []spec.Action{{Topic: topic}}}
}

var tooHot = spec.Rule{
	Name: "hot", Filters: []string{"sensors/+/temperature", "sensors/#"}, If: "json.value > 30",
	Actions: []spec.Action{{Topic: "alarms/{levels[1]}", Payload: "{celsius: json.value}"}},
}

func TestConditionAndDeadLetters(t *testing.T) {
	for _, opts := range [][]shoal.Option{nil, {shoal.WithDeliveryPerSubscription()}} {
		synctest.Test(t, func(t *testing.T) {
			n := start(t, []spec.Rule{tooHot}, opts...)
			got := n.watch("alarms/#", "$dead-letter/#")
			n.publish("sensors/a/temperature", `{"value":31}`, `{"value":3}`, `warm`, `{"value":32.5}`)
			require.Equal(t, []string{
				`alarms/a {"celsius":31}`,
				`$dead-letter/rule/hot warm: if: the payload is not JSON: invalid character 'w' looking for beginning of value`,
				`alarms/a {"celsius":32.5}`,
			}, got())
			l := n.list()
			c := l.Items[0].Counters
			require.Equal(t, [3]uint64{4, 2, 1}, [3]uint64{c.Matched, c.Passed, c.Failed})
			require.Contains(t, c.LastError, "not JSON")
			require.Zero(t, l.Queued)
			require.Equal(t, []string{"hot"}, n.Matching("sensors/a/temperature"))
		})
	}
}

func TestValuesStayExactInTopicsAndPayloads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, []spec.Rule{{
			Name: "r", Filters: []string{"in"}, Actions: []spec.Action{{Topic: "out/{json.v}", Payload: "json"}},
		}})
		got := n.watch("out/#", "$dead-letter/#")
		n.publish("in", `{"v":89490200001234567891}`, "\ufeff"+`{"v":1}`, `{"payload":"","v":"\ud800"}`)
		all := got()
		require.Len(t, all, 3)
		require.Equal(t, []string{`out/89490200001234567891 {"v":89490200001234567891}`, `out/1 {"v":1}`}, all[:2])
		require.Regexp(t, `^\$dead-letter/rule/r {"payload":"","v":"\\ud800"}: .*invalid UTF-8`, all[2])
	})
}

func TestPropertiesQoSAndRetain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, nil)
		m := shoal.Message{TopicName: "in", Payload: []byte("old"), QoS: 2, Retain: true}
		require.NoError(t, n.b.Publish(t.Context(), m)) // a new rule does not get this one
		n.put(spec.Rule{Name: "r", Filters: []string{"in"}, Actions: []spec.Action{
			{Topic: "out/same"}, {Topic: "out/other", Payload: "properties.user.k", QoS: new(0), Retain: true},
		}})
		sub, err := n.b.Subscribe(t.Context(), []string{"out/#"},
			shoal.SubscribeOptions{QoS: 2, RetainAsPublished: true})
		require.NoError(t, err)
		m.Payload = []byte("new")
		m.Properties.ContentType = packets.Some("text/plain")
		m.Properties.UserProperties = []packets.UserProperty{{Key: "k", Value: "v"}}
		require.NoError(t, n.b.Publish(t.Context(), m))
		for _, want := range []string{"new 2 false text/plain", "v 0 true "} {
			got, err := sub.Next(t.Context())
			require.NoError(t, err)
			require.Equal(t, want, fmt.Sprintf("%s %d %t %s", got.Payload, got.QoS, got.Retain,
				got.Properties.ContentType.Value))
			list := got.Properties.UserProperties
			require.Len(t, list, 2)
			require.Equal(t, m.Properties.UserProperties, list[:1])
			require.Equal(t, "shoal-key", list[1].Key)
		}
		require.EqualValues(t, 1, n.list().Items[0].Matched)
	})
}

func TestAPayloadCannotChooseTheTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := shoal.New(shoal.WithMemoryOnly(), shoal.WithAnonymous())
		require.NoError(t, err)
		e, err := rules.New(b, rules.Config{})
		require.NoError(t, err)
		for _, tc := range []struct{ template, topic, payload, want string }{
			{"t/{json}/x", "a", `"b"`, "t/b/x"},
			{"t/{json}", "a", `12`, "t/12"},
			{`{levels[0]}/{ {"a}": 1}["a}"] }/{levels[1:]}`, "t/a/b", ``, "t/1/a/b"},
			{"copy/{topic}", "a/b", ``, "copy/a/b"},
			{"$shoal/tenant/{levels[2]}/{json}", "$shoal/tenant/acme/t", `"x"`, "$shoal/tenant/acme/x"},
			{"$aws/{json}", "a", `"$SYS"`, "$aws/$SYS"},
			{"t/{json}", "a", `"b/c"`, "cannot be a level"},
			{"t/{json}", "a", `"#"`, "cannot be a level"},
			{"t/{json}", "a", `"a\u0000"`, "U+0000"},
			{"t/{json}/x", "a", `""`, "missing or empty"},
			{"t/{json.a}", "a", `{}`, "missing or empty"},
			{`t/{split(payload, ",")}`, "a", `a,b`, "neither a text"},
			{`t/{topic + payload}`, "a", `/b`, "cannot be a level"},
			{"{topic}/x", "$SYS/a", ``, "must not start a topic with $"},
			{"{json}/x", "a", ``, "first level"},
			{"t{client}/x", "a", ``, "first level"},
			{"$S{levels[0]}/x", "a", ``, "first level"},
			{"$shoal/{topic}", "a", ``, "cannot publish below"},
			{"$shoal/tenant/{json}/x", "a", ``, "must not choose the tenant"},
			{"$shoal/tenant/a{client}/x", "a", ``, "must not choose the tenant"},
			{"t/${topic}", "a", ``, "without $"},
			{"t/{topic", "a", ``, "has no }"},
			{"t/+", "a", ``, "wildcard"},
		} {
			var got string
			if try, err := e.Tester(republish("", tc.topic, tc.template)); err != nil {
				require.ErrorIs(t, err, shoal.ErrInvalidArgument)
				got = err.Error()
			} else if trial := try(&shoal.Message{TopicName: tc.topic, Payload: []byte(tc.payload)}); trial.Error != "" {
				got = trial.Error
			} else {
				require.Equal(t, tc.want, trial.Outputs[0].Topic)
				continue
			}
			require.Contains(t, got, tc.want, tc.template)
		}
	})
}

func TestLoopsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, []spec.Rule{republish("ab", "a", "b"), republish("ba", "b", "a")})
		got := n.watch("#", "$dead-letter/#")
		n.publish("a", "1")
		require.Equal(t, []string{"a 1", "b 1", "a 1"}, got())

		var all []spec.Rule
		for i := range 12 {
			all = append(all, republish(fmt.Sprint("r", i), "#", "again"))
		}
		require.NoError(t, n.SetRules(t.Context(), all))
		require.NoError(t, n.Ready(t.Context()))
		n.publish("a", "2")
		text := strings.Join(got(), "\n")
		require.Less(t, strings.Count(text, "again 2"), 12_000)
		require.Equal(t, 1, strings.Count(text, "more than 1000 messages"))
	})
}

// sink is a bridge that keeps what rules give it. It refuses all if it has a dead-letter topic.
type sink struct {
	got     chan shoal.Message
	letters string
}

func (*sink) Name() string           { return "sink" }
func (*sink) Bind(*shoal.BridgeHost) {}

func (s *sink) Run(ctx context.Context, h *shoal.BridgeHost) error {
	time.Sleep(3 * time.Second) // the broker stops waiting for it, so the rules are faster
	sub, err := h.Subscribe(ctx, shoal.BridgeSubscription{QoS: 1, Inbox: true})
	if err != nil {
		return err
	}
	return sub.Each(ctx, func(m shoal.Message) {
		s.got <- m
		if s.letters != "" {
			_ = delivery.SendLetter(s.letters, delivery.Letter{}, &m,
				func(m shoal.Message) error { return h.Publish(ctx, m) })
		}
		m.Acknowledge()
	})
}

var toSink = spec.Rule{Name: "give", Filters: []string{"in/#"}, Actions: []spec.Action{
	{Bridge: "sink"}, {Bridge: "sink", Topic: "other/{levels[1]}", Payload: "upper(payload)"},
}}

func TestGivingToABridge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sink{got: make(chan shoal.Message, 100), letters: "in/letter"}
		lost := spec.Rule{Name: "lost", Filters: []string{"x"}, Actions: []spec.Action{{Bridge: "gone"}}}
		n := start(t, []spec.Rule{toSink, lost}, shoal.WithBridge(s))
		got := n.watch("other/#", "$dead-letter/#")
		require.NoError(t, n.b.Ready(t.Context()))
		began := time.Now()
		n.publish("in/a", "text")
		n.publish("x", "text")
		first, second := <-s.got, <-s.got
		require.Equal(t, "in/a text other/a TEXT", fmt.Sprintf("%s %s %s %s", first.TopicName,
			first.Payload, second.TopicName, second.Payload))
		require.True(t, first.Forwarded())
		require.Empty(t, first.Publisher, "the program has published it, and not the rules")
		require.WithinDuration(t, began, first.Time(), 5*time.Millisecond)
		require.NotEqual(t, first.ID(), second.ID())
		others := got()
		require.Len(t, others, 1, "subscribers do not get what a bridge is given")
		require.Contains(t, others[0], `there is no bridge "gone"`)
		require.Len(t, s.got, 4, "the dead letters come once, and get none of their own")
	})
}

// Only the rule that has failed runs again, and the rules before it in its chain do not.
func TestDeadLetterIsSentAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, []spec.Rule{republish("first", "+/a", "second/a"), republish("copy", "second/a", "copied")})
		second := republish("second", "second/a", "third/a")
		second.If = "json.value > 1"
		second = n.put(second)
		got := n.watch("#")
		n.publish("in/a", "warm")
		require.Equal(t, []string{"in/a warm", "second/a warm", "copied warm"}, got())
		q := shoal.DeadLetterQuery{Bridge: "shoal.rules", Rule: "second"}
		resend := func(wantReason string) {
			t.Helper()
			counts, err := n.b.CountDeadLetters(t.Context(), q)
			require.NoError(t, err)
			require.Equal(t, 1, counts.Count)
			require.Contains(t, counts.Reasons[0].Reason, wantReason)
			_, err = n.b.ResendDeadLetters(t.Context(), q)
			require.NoError(t, err)
		}

		second.Disabled = true
		second = n.put(second)
		resend("not JSON")
		require.Empty(t, got())
		second.Disabled = false
		second.If = ""
		n.put(second)
		resend("gone or disabled")
		require.Equal(t, []string{"third/a warm"}, got())
		require.Zero(t, n.b.Bridges()[0].DeadLetters)
	})
}

// The result for a bridge that is missing arrives with that bridge, and the other action runs once.
func TestBridgeThatComesLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, []spec.Rule{{Name: "r", Filters: []string{"in"}, Actions: []spec.Action{{Topic: "out"}, {Bridge: "sink"}}}})
		got := n.watch("out")
		began := time.Now()
		n.publish("in", "1", "2")
		require.Equal(t, []string{"out 1", "out 2"}, got())
		s := &sink{got: make(chan shoal.Message, 100)}
		require.NoError(t, n.b.AddBridge(s))
		require.Empty(t, got())
		require.Len(t, s.got, 2)
		m := <-s.got
		require.WithinDuration(t, began, m.Time(), 5*time.Millisecond)
		require.Zero(t, n.b.Bridges()[0].DeadLetters)
	})
}

func TestLifeOfStoredRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := shoal.WithStorage(memory.New())
		n := start(t, nil, store)
		unused := func() {
			t.Helper()
			require.Empty(t, n.b.Bridges())
			_, err := n.b.Client(t.Context(), "$shoal/bridge/shoal.rules", shoal.ClientOptions{})
			require.ErrorIs(t, err, shoal.ErrNoSession)
		}
		unused()
		got := n.watch("out/#")
		first := n.put(republish("r", "a", "out/1"))
		n.publish("a", "1")
		require.Equal(t, []string{"out/1 1"}, got())
		n.put(republish("r", "b", "out/2"))
		n.publish("a", "2")
		n.publish("b", "3")
		require.Equal(t, []string{"out/2 3"}, got())
		_, err := n.Put(t.Context(), first)
		require.ErrorIs(t, err, fs.ErrExist, "it has an old version")

		// Messages wait while nobody runs the rules, also over a restart.
		n.stop()
		n.publish("b", "4", "5")
		_, err = n.b.Table("shoal.rules").Put(t.Context(),
			shoal.Record{Key: "later", Value: []byte(`{"filters":["b"],"foreach":"x"}`)})
		require.NoError(t, err)
		bridgetest.Stop(t, n.b)
		b, err := shoal.New(store, shoal.WithAnonymous(), shoal.WithLogger(silent))
		require.NoError(t, err)
		require.NoError(t, b.Start(t.Context()))
		defer bridgetest.Stop(t, b)
		got = (&node{b: b, t: t}).watch("out/#")
		n = run(t, b, []spec.Rule{republish("fixed", "c", "out/3")})
		require.Equal(t, []string{"out/2 4", "out/2 5"}, got())
		require.Contains(t, n.list().Items[1].Problem, "foreach")

		_, err = n.Put(t.Context(), republish("fixed", "c", "d"))
		require.ErrorIs(t, err, fs.ErrExist)
		require.ErrorIs(t, n.Delete(t.Context(), "fixed"), fs.ErrExist)
		require.ErrorIs(t, n.Delete(t.Context(), ""), fs.ErrNotExist)
		_, err = n.Put(t.Context(), toSink)
		require.ErrorContains(t, err, `there is no bridge "sink"`)
		off := republish("r", "b", "out/2")
		off.Disabled = true
		n.put(off)
		n.publish("b", "6")
		require.Empty(t, got())
		n.stop()
		n = run(t, b, nil) // without the fixed rule, none is left that runs
		unused()
		n.put(republish("r", "b", "out/2"))
		require.NoError(t, n.Delete(t.Context(), "r"))
		unused()
	})
}

// A rule holds on all nodes when Put returns, and runs once for the cluster. When its node is killed,
// no message is lost, the order stays, and a bridge can recognise the repetitions.
func TestCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sink{got: make(chan shoal.Message, 10_000)}
		c := clustertest.New(t, 3, clustertest.WithBroker(func(int) []shoal.Option {
			return []shoal.Option{shoal.WithAnonymous(), shoal.WithBridge(s)}
		}))
		var nodes []*node
		for i := range 3 {
			nodes = append(nodes, run(t, c.Node(i).Broker(), nil))
		}
		nodes[0].put(republish("r", "first", "out"))
		active := 0
		for c.Node(active).Name != nodes[0].list().Node {
			active++
		}
		a, b := nodes[(active+1)%3], nodes[(active+2)%3]
		got := a.watch("out")
		a.put(republish("r", "in/#", "out"))
		b.put(toSink)
		for _, n := range nodes {
			n.publish("in/a", "x")
		}
		require.Equal(t, []string{"out x", "out x", "out x"}, got())
		require.EqualValues(t, 3, b.list().Items[1].Passed)

		var want []string
		for i := range 200 {
			want = append(want, fmt.Sprint("out ", i))
			if i == 100 {
				c.Kill(active)
			}
			b.publish("in/a", fmt.Sprint(i))
		}
		var firsts []string
		seen := make(map[string]bool)
		for _, m := range got() {
			if !seen[m] {
				seen[m] = true
				firsts = append(firsts, m)
			}
		}
		require.Equal(t, want, firsts)
		ids := make(map[[16]byte]bool)
		for len(s.got) > 0 {
			m := <-s.got
			ids[m.ID()] = true
		}
		require.Len(t, ids, 2*203)
		require.True(t, a.list().Running)

		require.NoError(t, a.Delete(t.Context(), "r"))
		require.NoError(t, a.Delete(t.Context(), "give"))
		_, err := b.b.Client(t.Context(), "$shoal/bridge/shoal.rules", shoal.ClientOptions{})
		require.ErrorIs(t, err, shoal.ErrNoSession)
	})
}

func TestBodyOfAWebhook(t *testing.T) {
	for body, want := range map[webhook.Body]string{
		webhook.BodyLines:   "text/plain; charset=utf-8 air,room=a\\ b t=21 5000000000\n",
		webhook.BodyPayload: "application/json air,room=a\\ b t=21 5000000000",
	} {
		bodies := make(chan string, 1)
		server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			text, _ := io.ReadAll(r.Body)
			bodies <- r.Header.Get("Content-Type") + " " + string(text)
		}))
		t.Cleanup(server.Close)
		n := start(t, []spec.Rule{{Name: "r", Filters: []string{"in/+"}, Actions: []spec.Action{{
			Bridge: "webhook", Payload: `influxLine("air", {room: levels[1]}, {t: json}, fromUnix(5))`,
		}}}}, shoal.WithBridge(webhook.New(webhook.Config{URL: server.URL, Body: body})))
		n.publish("in/a b", "21")
		require.Equal(t, want, <-bodies)
	}
}

// A bridge to MQTT sends what a rule gives it, even if none of its entries matches.
func TestGivingToAnotherBroker(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	sub, err := start(t, nil, shoal.WithListener(l)).b.Subscribe(t.Context(), []string{"#"},
		shoal.SubscribeOptions{QoS: 1})
	require.NoError(t, err)
	n := start(t, []spec.Rule{{Name: "r", Filters: []string{"in"}, Actions: []spec.Action{
		{Bridge: "hub"}, {Bridge: "hub", Topic: "up/1"},
	}}}, shoal.WithBridge(mqtt.New(mqtt.Config{
		Name: "hub", Addresses: []string{"mqtt://" + l.Addr().String()}, ClientID: "edge",
		Out: []mqtt.Rule{{Filter: "up/#", RemotePrefix: "site/", QoS: 1}},
	})))
	n.publish("in", "text")
	for _, want := range []string{"in", "site/up/1"} {
		m, err := sub.Next(t.Context())
		require.NoError(t, err)
		require.Equal(t, want+" text", m.TopicName+" "+string(m.Payload))
	}
}

// edgeAndHub returns two brokers with rules. The edge sends up/# to the hub, and gets down/#.
func edgeAndHub(t *testing.T, ofEdge, ofHub spec.Rule) (edge *node) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	hub := start(t, []spec.Rule{ofHub}, shoal.WithListener(l))
	edge = start(t, []spec.Rule{ofEdge}, shoal.WithBridge(mqtt.New(mqtt.Config{
		Name: "hub", Addresses: []string{"mqtt://" + l.Addr().String()}, ClientID: "edge",
		Out: []mqtt.Rule{{Filter: "up/#", QoS: 1}}, In: []mqtt.Rule{{Filter: "down/#", QoS: 1}},
	})))
	require.Eventually(t, func() bool {
		c, err := hub.b.Client(t.Context(), "edge", shoal.ClientOptions{})
		return err == nil && c.Subscriptions > 0
	}, time.Minute, 10*time.Millisecond)
	return edge
}

func TestResultCrossesTheBridgeOfItsMessage(t *testing.T) {
	edge := edgeAndHub(t, republish("other", "a", "b"), republish("answer", "up/reading", "down/command"))
	commands, err := edge.b.Subscribe(t.Context(), []string{"down/#"}, shoal.SubscribeOptions{QoS: 1})
	require.NoError(t, err)
	edge.publish("up/reading", "21")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	m, err := commands.Next(ctx)
	require.NoError(t, err)
	require.Equal(t, "down/command 21", m.TopicName+" "+string(m.Payload))
}

func TestCircleOfRulesAndBridgesEnds(t *testing.T) {
	edge := edgeAndHub(t, republish("back", "down/a", "up/a"), republish("answer", "up/a", "down/a"))
	edge.publish("up/a", "round")
	require.Eventually(t, func() bool { return edge.b.Metrics().Dropped[shoal.DropRefused] > 0 },
		time.Minute, 10*time.Millisecond)
	require.EqualValues(t, mqtt.MaxHops/2, edge.list().Items[0].Matched)
}

func TestInfluxKeepsReadingsOfOneMoment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := start(t, []spec.Rule{{Name: "r", Filters: []string{"in"}, Actions: []spec.Action{
			{Topic: "out", Payload: `influxLine("m", {}, {v: 1}, time)`},
		}}})
		lines := n.watch("out")
		n.publish("in", "a", "b", "c")
		require.Len(t, slices.Compact(lines()), 3)
	})
}
