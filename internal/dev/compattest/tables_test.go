package compattest_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/bridge/rules"
	"github.com/shoalmq/shoal/bridge/rules/spec"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

// This file has what releases since 6a5e191d keep in tables: records of the program, users, rules
// and delayed messages. As in content_test.go, the find functions must keep accepting the committed
// data sets.

func fillTables(t *testing.T, b brokers) {
	t.Helper()
	c := b.connect(t, 1, "tables", false, nil)
	c.Subscribe(1, "later/#", "alarms/#")
	c.Disconnect()
	fillRecords(t, b)
	fillUsers(t, b)
	fillRules(t, b)
	fillDelayed(t, b)
}

func findTables(t *testing.T, b brokers) {
	t.Helper()
	findRecords(t, b)
	findUsers(t, b)
	c := b.connect(t, 0, "tables", true, nil)
	stop := findRules(t, b)
	expect(t, c, 1, "alarms/boiler", `{"celsius":90}`) // it has waited for the rules
	send(t, c, 1, "sensors/cellar", `{"value":10}`)
	send(t, c, 1, "sensors/attic", `{"value":40}`)
	expect(t, c, 1, "alarms/attic", `{"celsius":40}`)
	stop()
	stop = findDelayed(t, b)
	requireProperties(t, expect(t, c, 1, "later/due", "due"))
	stop()
}

// background calls run on a goroutine. stop ends its context, and waits for it.
func background(t *testing.T, run func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { run(ctx) })
	stop = func() {
		cancel()
		wg.Wait()
	}
	t.Cleanup(stop)
	return stop
}

func fillRecords(t *testing.T, b brokers) {
	t.Helper()
	table := b.at(2).Table("own")
	for _, r := range []shoal.Record{
		{Key: "a", Value: []byte("replaced")},
		{Key: "a", Value: []byte{0, 1, 255}},
		{Key: "deleted", Value: []byte("x")},
	} {
		r.Version = shoal.AnyVersion
		_, err := table.Put(t.Context(), r)
		require.NoError(t, err)
	}
	require.NoError(t, table.Delete(t.Context(), "deleted", shoal.AnyVersion))
}

func findRecords(t *testing.T, b brokers) {
	t.Helper()
	for _, node := range b {
		table := node.Table("own")
		all, err := table.List(t.Context(), shoal.TableListOptions{})
		require.NoError(t, err)
		require.Len(t, all, 1)
		require.Equal(t, "a", all[0].Key)
		require.Equal(t, []byte{0, 1, 255}, all[0].Value)
		version, err := table.Put(t.Context(), all[0])
		require.NoError(t, err)
		require.Greater(t, version, all[0].Version)
	}
}

func usersOf(t *testing.T, b *shoal.Broker) *builtin.Users {
	t.Helper()
	users, err := builtin.New(builtin.Config{})
	require.NoError(t, err)
	users.Attach(b)
	return users
}

func accessRules(t *testing.T, text string) []acl.Rule {
	t.Helper()
	list, err := builtin.ParseRules(text)
	require.NoError(t, err)
	return list
}

func storedUser(t *testing.T) builtin.User {
	return builtin.User{
		Name: "nora", Groups: []string{"sensors"}, Attributes: map[string]string{"site": "north"},
		Rules: accessRules(t, "allow publish qos=0,1 retain=false own/%{site}"),
	}
}

func fillUsers(t *testing.T, b brokers) {
	t.Helper()
	users := usersOf(t, b.at(0))
	_, err := users.SetGroup(t.Context(),
		builtin.Group{Name: "sensors", Rules: accessRules(t, "allow both group/%u")})
	require.NoError(t, err)
	_, err = users.SetPolicy(t.Context(), builtin.Policy{Rules: accessRules(t, "allow publish all")})
	require.NoError(t, err)
	for _, u := range []builtin.User{storedUser(t), {Name: "disabled", Disabled: true}} {
		_, _, err = users.Create(t.Context(), u, "pw")
		require.NoError(t, err)
	}
}

// findUsers logs in at a broker of its own, because those of a data set accept all clients.
func findUsers(t *testing.T, b brokers) {
	t.Helper()
	users := usersOf(t, b.at(1))
	got, err := users.Get(t.Context(), "nora")
	require.NoError(t, err)
	got.Version = 0
	require.Equal(t, storedUser(t), got)

	front, err := shoal.New(shoal.WithAuthenticator(users))
	require.NoError(t, err)
	require.NoError(t, front.Start(t.Context()))
	defer func() { require.NoError(t, front.Shutdown(context.Background())) }()
	login := func(name string) *packets.Connect {
		return &packets.Connect{CleanStart: true, UserName: packets.Some(name), Password: []byte("pw")}
	}
	require.True(t, brokers{front}.dial(t, 0, packets.V5).TryConnect(login("disabled")).ReasonCode.IsError())
	c := brokers{front}.dial(t, 0, packets.V5)
	c.Connect(login("nora"))
	for topic, allowed := range map[string]bool{
		"own/north": true, "group/nora": true, "all": true, "own/south": false,
	} {
		refused := c.PublishWith(&packets.Publish{TopicName: topic, QoS: 1}).IsError()
		require.Equal(t, allowed, !refused, topic)
	}
}

func storedRule() spec.Rule {
	return spec.Rule{
		Name: "too-hot", Filters: []string{"sensors/+"}, If: "json.value > 30",
		Actions: []spec.Action{{Topic: "alarms/{levels[1]}", Payload: "{celsius: json.value}"}},
	}
}

func runRules(t *testing.T, b *shoal.Broker) (e *rules.Engine, stop func()) {
	t.Helper()
	e, err := rules.New(b, rules.Config{})
	require.NoError(t, err)
	stop = background(t, e.Run)
	require.NoError(t, e.Ready(t.Context()))
	return e, stop
}

// fillRules leaves a rule, and a message in the session of the rules.
func fillRules(t *testing.T, b brokers) {
	t.Helper()
	e, stop := runRules(t, b.at(0))
	_, err := e.Put(t.Context(), storedRule())
	require.NoError(t, err)
	stop()
	send(t, b.visitor(t, 0, "sensor"), 1, "sensors/boiler", `{"value":90}`)
}

func findRules(t *testing.T, b brokers) (stop func()) {
	t.Helper()
	e, stop := runRules(t, b.at(2))
	list, err := e.List(t.Context())
	require.NoError(t, err)
	require.Len(t, list.Items, 1)
	got := list.Items[0].Rule
	got.Version = 0
	require.Equal(t, storedRule(), got)
	return stop
}

func runDelayed(t *testing.T, b *shoal.Broker) (p *delayed.Publisher, stop func()) {
	t.Helper()
	p, err := delayed.New(delayed.Config{MaxDelay: forever * time.Second})
	require.NoError(t, err)
	return p, background(t, func(ctx context.Context) { _ = p.Run(ctx, b) })
}

// fillDelayed leaves a message that waits for a century, and one that is due after the recording.
func fillDelayed(t *testing.T, b brokers) {
	t.Helper()
	p, stop := runDelayed(t, b.at(0))
	defer stop()
	for argument, name := range map[string]string{"3200000000:key": "waiting", "30": "due"} {
		e := &shoal.PublishEvent{Message: shoal.Message{
			TopicName: "later/" + name, Payload: []byte(name), QoS: 1, Properties: properties(),
		}}
		require.EventuallyWithT(t, func(t *assert.CollectT) { // until Run has begun
			require.NoError(t, p.Handle(context.Background(), argument, e))
		}, timelimit.Of(time.Minute), 10*time.Millisecond)
	}
}

func findDelayed(t *testing.T, b brokers) (stop func()) {
	t.Helper()
	p, stop := runDelayed(t, b.at(1))
	require.EventuallyWithT(t, func(t *assert.CollectT) { // until the other one is published
		page, err := p.List(context.Background(), "", 10)
		require.NoError(t, err)
		require.Len(t, page.Messages, 1)
		m := page.Messages[0]
		require.Equal(t, "key", m.Key)
		require.Equal(t, "later/waiting", m.Message.TopicName)
		require.Equal(t, "waiting", string(m.Message.Payload))
		require.Greater(t, m.Due.Year(), 2100)
	}, timelimit.Of(time.Minute), 10*time.Millisecond)
	return stop
}
