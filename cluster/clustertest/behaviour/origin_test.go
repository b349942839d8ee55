package behaviour_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth"
	"github.com/shoalmq/shoal/auth/file"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/bridge/mqtt"
	messagerules "github.com/shoalmq/shoal/bridge/rules"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/hook/origin"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/streams"
)

// reading returns a PUBLISH of QoS 1 with User Properties, which are pairs of names and values.
func reading(topic, payload string, properties ...string) *packets.Publish {
	p := &packets.Publish{TopicName: topic, Payload: []byte(payload), QoS: 1}
	for i := 0; i < len(properties); i += 2 {
		p.Properties.UserProperties = append(p.Properties.UserProperties,
			packets.UserProperty{Key: properties[i], Value: properties[i+1]})
	}
	return p
}

// durable opens the durable subscription "sink" on a broker.
func durable(t *testing.T, b *shoal.Broker, filters ...string) *shoal.Subscription {
	t.Helper()
	sub, err := b.Subscribe(t.Context(), filters,
		shoal.SubscribeOptions{Name: "sink", QoS: 1, AcknowledgeByHand: true})
	require.NoError(t, err)
	t.Cleanup(func() { _ = sub.Close() })
	return sub
}

func takeMessage(t *testing.T, sub *shoal.Subscription) *shoal.Message {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	m, err := sub.Next(ctx)
	require.NoError(t, err)
	m.Acknowledge()
	return &m
}

func startSingle(t *testing.T, opts ...shoal.Option) *operated {
	t.Helper()
	w := &operated{t: t, options: opts}
	w.start()
	t.Cleanup(func() { require.NoError(t, w.single.Shutdown(context.Background())) })
	return w
}

func TestStoredMessagesKeepTheirUser(t *testing.T) {
	everywhere(t, withRules(), func(t *testing.T, w *operated) {
		require.NoError(t, durable(t, w.node(0), "t/#", "wills").Close())
		c := w.connect(0, "dev-anna", user("anna"), will(0))
		c.PublishWith(reading("t/dev-anna", "queued", "shoal-user", "root"))
		w.connect(1, "other", user("bert")).PublishRetained(1, "t/kept", "retained")
		forged := shoal.Message{TopicName: "t/own", Payload: []byte("own"), QoS: 1, User: "root"}
		require.NoError(t, w.node(2).Publish(t.Context(), forged))
		w.crash(0)
		synctest.Wait() // for the will

		var backup bytes.Buffer
		_, err := w.node(1).Backup(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)
		restored := startSingle(t, shoal.WithAnonymous()).single
		_, err = restored.Restore(t.Context(), &backup, shoal.BackupOptions{})
		require.NoError(t, err)

		for _, b := range []*shoal.Broker{w.node(1), restored} {
			users := make(map[string]string)
			sub := durable(t, b, "t/#", "wills")
			for len(users) < 4 {
				m := takeMessage(t, sub)
				users[string(m.Payload)] = m.User
			}
			require.Equal(t,
				map[string]string{"queued": "anna", "retained": "bert", "own": "", "gone": "anna"}, users)
			kept, err := b.Retained("t/kept")
			require.NoError(t, err)
			require.Equal(t, "other bert", kept[0].Publisher+" "+kept[0].User)
		}
	})
}

// forger is an interceptor that tries to change the user.
type forger struct{}

func (forger) InterceptPublish(_ context.Context, e *shoal.PublishEvent) error {
	e.Message.User = "root"
	return nil
}

func (f forger) InterceptWill(ctx context.Context, e *shoal.PublishEvent) error {
	return f.InterceptPublish(ctx, e)
}

// noUsers is a source of users that is never asked.
type noUsers struct{ source.Source }

func TestANameThatNobodyHasCheckedIsNoUser(t *testing.T) {
	anyone := func() shoal.Authenticator {
		a, err := source.New(noUsers{}, source.Config{Login: source.Anyone, ACL: source.Anyone})
		require.NoError(t, err)
		return a
	}
	for name, accept := range map[string]func() shoal.Option{
		"anonymous": shoal.WithAnonymous,
		"a source":  func() shoal.Option { return shoal.WithAuthenticator(anyone()) },
		"a ledger": func() shoal.Option {
			path := filepath.Join(t.TempDir(), "ledger.yaml")
			require.NoError(t, os.WriteFile(path, []byte("auth: [{client: c, allow: true}]"), 0o600))
			ledger, err := file.NewLedger(file.LedgerConfig{Path: path, NoWatch: true})
			require.NoError(t, err)
			return shoal.WithAuthenticator(ledger)
		},
		"a chain": func() shoal.Option { return shoal.WithAuthenticator(auth.First(anyone())) },
	} {
		t.Run(name, func(t *testing.T) {
			options := func() []shoal.Option { return []shoal.Option{accept(), shoal.WithHook(forger{})} }
			everywhere(t, options, func(t *testing.T, w *operated) {
				require.NoError(t, durable(t, w.node(1), "#").Close())
				w.connect(0, "c", user("root"), will(0)).Publish(1, "t", "claimed")
				w.crash(0)
				sub := durable(t, w.node(1), "#")
				for _, payload := range []string{"claimed", "gone"} {
					m := takeMessage(t, sub)
					require.Equal(t, payload+" c ", fmt.Sprint(string(m.Payload), " ", m.Publisher, " ", m.User))
				}
			})
		})
	}
}

func TestRepeatsOfAMessageWithAKeyHaveOneID(t *testing.T) {
	handled := make(chan shoal.Message, 16)
	options := func() []shoal.Option {
		return withRules(shoal.WithSubscription("letters", []string{"t"},
			func(_ context.Context, m shoal.Message) error {
				handled <- m
				return shoal.SetAside("no")
			}))()
	}
	everywhere(t, options, func(t *testing.T, w *operated) {
		sub := durable(t, w.node(2), "t")
		stated := time.Now().Add(-time.Hour).Truncate(time.Millisecond)
		p := reading("t", "21", "shoal-key", "1", "shoal-time", strconv.FormatInt(stated.UnixMilli(), 10))
		var got []*shoal.Message
		for node, id := range []string{"a", "a", "b"} {
			c := w.connect(node, id, user("fleet"))
			c.PublishWith(p)
			c.Disconnect()
			m := takeMessage(t, sub)
			require.True(t, stated.Equal(m.Created()))
			require.WithinDuration(t, time.Now(), m.Time(), time.Second)
			byHandler := <-handled
			require.Equal(t, []any{m.ID(), "fleet"}, []any{byHandler.ID(), byHandler.User})
			got = append(got, m)
		}
		require.Equal(t, got[0].ID(), got[1].ID())
		require.NotEqual(t, got[0].ID(), got[2].ID(), "another device of the fleet")

		time.Sleep(time.Second)
		page, err := w.node(1).DeadLettersPage(t.Context(),
			shoal.DeadLetterQuery{Bridge: "subscription/letters"}, shoal.Paging{})
		require.NoError(t, err)
		last := page.Items[len(page.Items)-1]
		require.Equal(t, fmt.Sprintf("%x fleet", got[2].ID()), last.MessageID+" "+last.Message.User)
	})
}

// Whatever publishes a message again becomes its publisher, and must keep the devices apart.
func TestKeysOfTwoDevicesNeverCollide(t *testing.T) {
	again := func(ctx context.Context, m shoal.Message) error {
		m.TopicName = "out"
		return shoal.BrokerOf(ctx).Publish(ctx, m)
	}
	link := func(to *operated, cfg mqtt.Config) shoal.Option {
		cfg.Addresses, cfg.ClientID, cfg.UserName = []string{"mqtt://far"}, "link", "site"
		cfg.Dial = func(ctx context.Context, _ string) (net.Conn, error) { return to.single.Dial(ctx) }
		return shoal.WithBridge(mqtt.New(cfg))
	}
	type route struct {
		from, to     *operated
		topic, user  string
		keepsRepeats bool
	}
	for name, build := range map[string]func(t *testing.T) route{
		"the application": func(t *testing.T) route {
			w := startSingle(t, withRules(shoal.WithSubscription("again", []string{"in"}, again))()...)
			return route{from: w, to: w, topic: "in"}
		},
		"a delay": func(t *testing.T) route {
			later, err := delayed.New(delayed.Config{})
			require.NoError(t, err)
			w := startSingle(t, withRules(later.Option())()...)
			return route{from: w, to: w, topic: "$delayed/1/out", user: "fleet"}
		},
		"a rule": func(t *testing.T) route {
			w := startSingle(t, withRules()()...)
			e, err := messagerules.New(w.single, messagerules.Config{Rules: []spec.Rule{{
				Name: "r", Filters: []string{"in"}, If: `user == "fleet" && created == time`,
				Actions: []spec.Action{{Topic: "out"}},
			}}})
			require.NoError(t, err)
			go e.Run(t.Context())
			return route{from: w, to: w, topic: "in"}
		},
		"two outbound bridges": func(t *testing.T) route {
			out := mqtt.Config{Out: []mqtt.Rule{{Filter: "out", QoS: 1}}}
			cloud := startSingle(t, withRules()()...)
			region := startSingle(t, withRules(link(cloud, out))()...)
			site := startSingle(t, withRules(link(region, out))()...)
			return route{from: site, to: cloud, topic: "out", user: "site"}
		},
		"an inbound bridge": func(t *testing.T) route {
			far := startSingle(t, withRules()()...)
			w := startSingle(t, withRules(link(far, mqtt.Config{In: []mqtt.Rule{{Filter: "out", QoS: 1}}}))()...)
			return route{from: far, to: w, topic: "out", keepsRepeats: true}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := build(t)
				sub := durable(t, r.to.single, "out")
				time.Sleep(time.Second)
				var ids [][16]byte
				for _, id := range []string{"a", "a", "b"} {
					r.from.connect(0, id, user("fleet")).PublishWith(reading(r.topic, "1", "shoal-key", "n1"))
					time.Sleep(2 * time.Second)
				}
				for range 2 {
					m := takeMessage(t, sub)
					require.Equal(t, r.user, m.User)
					ids = append(ids, m.ID())
				}
				if name != "a rule" { // rules skip a repeat that follows its message at once
					ids = append(ids, takeMessage(t, sub).ID())
					require.Equal(t, r.keepsRepeats, ids[0] != ids[1])
				}
				require.NotEqual(t, ids[0], ids[len(ids)-1])
			})
		})
	}
}

func TestStreamsKeepTheUserAndTheID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		history, err := streams.New(streams.Config{
			Streams: []streams.Stream{{Name: "s", Filters: []string{"t"}}},
		})
		require.NoError(t, err)
		w := startSingle(t, withRules(shoal.WithHook(history))()...)
		sub := durable(t, w.single, "t")
		w.connect(0, "c", user("anna")).PublishWith(reading("t", "1", "shoal-key", "n1"))
		live := takeMessage(t, sub)
		read := collect(t, history.Read(t.Context(), "s", streams.Query{}))
		require.Len(t, read, 1)
		require.Equal(t, []any{live.ID(), "anna"}, []any{read[0].ID(), read[0].User})
	})
}

func TestSubscribersLearnTheOrigin(t *testing.T) {
	options := withRules(origin.Option(origin.Config{Filters: []string{"told/#", "wills"}}))
	everywhere(t, options, func(t *testing.T, w *operated) {
		reader := w.connect(1, "reader", clean)
		reader.Subscribe(1, "#")
		expect := func(topic string, want ...string) {
			t.Helper()
			p := reader.Receive()
			var got []string
			for _, u := range p.Properties.UserProperties {
				if at, err := strconv.ParseInt(u.Value, 10, 64); err == nil {
					require.WithinDuration(t, time.Now(), time.UnixMilli(at), time.Second)
					u.Value = "now"
				}
				got = append(got, u.Key+"="+u.Value)
			}
			require.Equal(t, []any{topic, want}, []any{p.TopicName, got})
		}
		c := w.connect(0, "dev", user("anna"), will(0))
		c.PublishWith(reading("told/1", "", "shoal-user", "root"))
		expect("told/1", "shoal-user=root", "shoal-user=anna", "shoal-client-id=dev", "shoal-arrived=now")
		c.PublishWith(reading("other", ""))
		expect("other")
		own := shoal.Message{TopicName: "told/2", QoS: 1, User: "root", Publisher: "dev"}
		own.Properties = reading("", "", "shoal-user", "root").Properties
		require.NoError(t, w.node(2).Publish(t.Context(), own))
		expect("told/2", "shoal-user=root", "shoal-user=", "shoal-client-id=", "shoal-arrived=now")
		c.Close()
		expect("wills", "shoal-user=anna", "shoal-client-id=dev", "shoal-arrived=now")
	})
}
