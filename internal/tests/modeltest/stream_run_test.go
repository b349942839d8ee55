package modeltest_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/tests/modeltest"
	"github.com/shoalmq/shoal/streams"
)

// streamRun is one run of a script against a broker with the stream s, and against its model.
type streamRun struct {
	t       *testing.T
	setUp   step
	model   *modeltest.Stream
	system  system
	readers map[string]*reader
	handler *modeltest.Reader // nil if there is none
	inbox   inbox

	settledAt time.Time // when the nodes have taken over all sessions after the last fault
	// mayHaveHoles is set once the shared store has lost queues that no node had in memory.
	mayHaveHoles bool

	began time.Time
	trace []string

	mu       sync.Mutex // the nodes read and write the next fields when they start
	settings step       // for the next start of a node; with Empty, it has no stream
	started  [nodes]startedNode
}

// startedNode is what a node has got at its last start.
type startedNode struct {
	settings modeltest.Settings
	streams  *streams.Streams
}

// lastEnd is when the last run has ended. Each run starts later, because the process remembers the
// greatest position, and would otherwise not take its positions from the clock.
var lastEnd time.Time

func playStream(t *testing.T, s script) (o outcome) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(lastEnd))
		r := &streamRun{
			t: t, setUp: s[0], settings: s[0], model: modeltest.NewStream(), readers: make(map[string]*reader),
			inbox: inbox{arrived: make(chan struct{}, 1)}, began: time.Now(),
		}
		r.system = startSystem(t, s[0], dropCounter{&r.inbox}, r.options)
		defer func() {
			lastEnd = time.Now().Add(time.Minute)
			o.trace = r.trace
			switch v := recover().(type) {
			case nil:
			case difference:
				if !errors.Is(v.error, modeltest.ErrUnknowable) {
					o.difference = v.error
				}
			default:
				panic(v)
			}
		}()
		for _, next := range s {
			if next.Client != "" && r.readers[next.Client] == nil {
				r.readers[next.Client] = r.newReader(next.Client)
			}
		}
		if r.setUp.Client != "" {
			r.handler = r.model.NewHandler(r.tenantOf(r.setUp.Client))
		}
		r.createUsers()
		r.noteNodes()
		for _, next := range slices.Concat(s[1:], r.ending()) {
			o.steps++
			r.log(time.Now(), "-- %v", next)
			r.do(next)
			if !next.Hurry {
				r.check(r.receiveUntil(patience, r.due))
			}
		}
		r.check(r.system.compareNodes())
	})
	return o
}

// ending returns the steps by which each reader returns, catches up, and gets a last message.
func (r *streamRun) ending() (steps script) {
	for _, client := range slices.Sorted(maps.Keys(r.readers)) {
		steps = append(steps, step{Do: "allow", Client: client},
			step{Do: "read", Client: client, Topic: "#", QoS: 1, Start: "position"},
			step{Do: "publish", Client: client, Topic: "t/0"}, step{Do: "scan", Client: client, Topic: "#"})
	}
	return steps
}

func (r *streamRun) log(at time.Time, format string, args ...any) {
	r.trace = append(r.trace, fmt.Sprintf("%7.3f ", at.Sub(r.began).Seconds())+fmt.Sprintf(format, args...))
}

func (r *streamRun) check(err error) {
	if err != nil {
		panic(difference{err})
	}
}

func (r *streamRun) do(s step) {
	if _, isFault := faults[s.Do]; isFault || s.Do == "flush" {
		r.heal()
	}
	s.Node = r.system.serving(s.Node)
	switch rd := r.readers[s.Client]; s.Do {
	case "publish":
		r.publish(rd.tenant, s)
	case "read":
		r.read(rd, s)
	case "ack":
		r.acknowledgeSome(rd, s.More+1)
	case "disconnect", "close":
		r.leave(rd, s.Do == "disconnect")
	case "scan":
		r.scan(rd, s)
	case "deny":
		r.changeRights(rd, s.Node, s.Topic)
	case "allow":
		r.changeRights(rd, s.Node, "")
	case "sleep":
		r.sleep(millis(s.Millis))
	case "settings":
		r.setSettings(s)
		r.noteNodes()
	case "heal":
		r.heal()
	case "redeclare":
		r.redeclare()
	case "replace":
		r.replace()
	case "flush":
		r.flush(s)
	default:
		require.Contains(r.t, faults, s.Do, "there is no such step")
		r.fail(s)
	}
}

func (r *streamRun) tenantOf(client string) string {
	tenant, _ := modeltest.Options{Users: r.setUp.Users}.TenantOf(client)
	return tenant
}

func settingsOf(s step) modeltest.Settings {
	return modeltest.Settings{
		Filters:  strings.Split(cmp.Or(s.Topic, "t/#"), ","),
		MaxBytes: cmp.Or(int64(s.MaxBytes), modeltest.Unlimited),
		MaxAge:   cmp.Or(time.Duration(s.MaxAge)*time.Second, modeltest.Unlimited),
	}
}

func (r *streamRun) setSettings(s step) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.settings = s
}

// options returns the further options for one start of a node.
func (r *streamRun) options(node int) []shoal.Option {
	r.mu.Lock()
	defer r.mu.Unlock()
	opts := []shoal.Option{shoal.WithTotalLimits(shoal.TotalLimits{QueuedBytes: int64(r.setUp.Total)})}
	if r.setUp.Oldest {
		opts = append(opts, shoal.WithLimits(shoal.Limits{QueuedMessages: r.setUp.Queue, WhenFull: shoal.QueueDropOldest}))
	} else if r.setUp.Total > 0 { // the model of a reader knows no loss of its other messages
		opts = append(opts, shoal.WithLimits(shoal.Limits{WhenFull: shoal.QueueDropNewest}))
	}
	if r.settings.Empty {
		return opts
	}
	settings := settingsOf(r.settings)
	history, err := streams.New(streams.Config{Streams: []streams.Stream{{
		Name: "s", Filters: settings.Filters, MaxAge: time.Duration(r.settings.MaxAge) * time.Second,
		MaxBytes: int64(r.settings.MaxBytes),
	}}})
	require.NoError(r.t, err)
	r.started[node] = startedNode{settings, history}
	if r.setUp.Client != "" {
		q := streams.Query{Filter: shoal.TenantPrefix(r.tenantOf(r.setUp.Client)) + "#"}
		opts = append(opts, shoal.WithService(history.Handler("h", "s", q, r.handle)))
	}
	return append(opts, shoal.WithHook(history))
}

// noteNodes tells the model the settings of the nodes. Some are about to fail.
func (r *streamRun) noteNodes(failing ...int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var certain, possible []modeltest.Settings
	for node, started := range r.started {
		if started.streams == nil {
			continue
		}
		possible = append(possible, started.settings)
		if node != r.system.awayNode() && !slices.Contains(failing, node) {
			certain = append(certain, started.settings)
		}
	}
	if len(failing) > 0 || r.system.awayNode() >= 0 {
		possible = append(possible, settingsOf(r.settings))
	}
	r.model.SetNodes(certain, possible, time.Now())
}

// publish lets the program publish. A * in the topic stands for 0, 1 and 2 in turn.
func (r *streamRun) publish(tenant string, s step) {
	first := r.model.Len(tenant)
	r.log(time.Now(), "the program > m%d to m%d", first, first+s.More)
	for i := range s.More + 1 {
		m, err := r.publishOne(r.system.broker(s.Node), tenant, first+i, s)
		if err != nil {
			r.check(fmt.Errorf("refused: m%d: %w", first+i, err))
		}
		r.model.Published(tenant, m)
		if !s.Hurry {
			r.receive()
		}
	}
}

// publishOne does not touch the model, so any goroutine may call it.
func (r *streamRun) publishOne(b *shoal.Broker, tenant string, number int, s step) (modeltest.StreamMessage, error) {
	payload := fmt.Appendf(nil, "%sm%d%s", tenant, number, strings.Repeat(".", s.Size))
	m := modeltest.StreamMessage{
		Topic: strings.ReplaceAll(s.Topic, "*", strconv.Itoa(number%3)), Size: len(payload), IsLarge: s.Size > 0,
		Lifetime: time.Duration(s.Lifetime) * time.Second, Sent: time.Now(),
	}
	published := shoal.Message{TopicName: shoal.TenantPrefix(tenant) + m.Topic, QoS: 1, Payload: payload}
	published.Properties.MessageExpiryInterval = optional[uint32](s.Lifetime)
	ctx, cancel := context.WithTimeout(r.t.Context(), patience)
	defer cancel()
	err := b.Publish(ctx, published)
	m.Acknowledged = time.Now()
	m.IsOptional = err != nil
	return m, err
}

// publishDuring publishes the messages of a fault's step in the background, up to the first one that
// is refused. In a cluster it uses the next node. finish waits for that, and tells the model.
func (r *streamRun) publishDuring(s step) (finish func()) {
	if s.During == 0 || s.Do == "restore" { // the backup would lack them
		return func() {}
	}
	tenant := r.readers[s.Client].tenant
	first := r.model.Len(tenant)
	b := r.system.broker((s.Node + 1) % nodes)
	var published []modeltest.StreamMessage
	var err error
	var publisher sync.WaitGroup
	publisher.Go(func() {
		for err == nil && len(published) < s.During {
			var m modeltest.StreamMessage
			m, err = r.publishOne(b, tenant, first+len(published), step{Topic: "t/*"})
			published = append(published, m)
			time.Sleep(time.Millisecond)
		}
	})
	time.Sleep(millis(s.During / 2))
	return func() {
		publisher.Wait()
		r.log(time.Now(), "the program > m%d to m%d: %v", first, first+len(published)-1, err)
		for _, m := range published {
			r.model.Published(tenant, m)
		}
	}
}

// handle is the function of the Handler. Any goroutine may call it.
func (r *streamRun) handle(_ context.Context, m streams.Message) error {
	r.inbox.add(event{at: time.Now(), handled: &m})
	return nil
}

// judge tells the model of a message that the program has got.
func (r *streamRun) judge(model *modeltest.Reader, tenant string, m streams.Message, at time.Time) {
	_, topic := shoal.SplitTenant(m.TopicName)
	d := modeltest.Delivery{Number: r.numberOf(tenant, m.Payload), Topic: topic, Position: m.Position, At: at}
	r.log(at, "the program < m%d position=%d", d.Number, d.Position)
	_, err := model.Got(d)
	r.check(err)
}

// numberOf returns the number in the payload of a tenant's message.
func (r *streamRun) numberOf(tenant string, payload []byte) int {
	text := strings.TrimRight(string(payload), ".")
	number, err := strconv.Atoi(strings.TrimPrefix(text, tenant+"m"))
	if err != nil {
		r.check(fmt.Errorf("foreign message: the tenant %q gets %s", tenant, text))
	}
	return number
}

// scan lets the program read a client's history up to its end.
func (r *streamRun) scan(of *reader, s step) {
	model := r.model.NewReader("the program", of.tenant)
	q := streams.Query{Filter: shoal.TenantPrefix(of.tenant) + s.Topic}
	if s.Start == "last" {
		q.Last = 5
		model.Subscribe(s.Topic, s.Start, time.Now())
	} else {
		model.Subscribe(s.Topic, "", time.Now())
	}
	r.mu.Lock()
	history := r.started[s.Node].streams
	r.mu.Unlock()
	for m, err := range history.Read(r.t.Context(), "s", q) {
		switch {
		case err == nil:
			r.judge(model, of.tenant, m, time.Now())
		case errors.Is(err, streams.ErrGone):
			r.log(time.Now(), "the program < a gap")
			_, err = model.GotGap(time.Now())
		}
		r.check(err)
	}
	r.check(model.Due(time.Now()))
}

// historyRight is the filter that a reader needs the right to subscribe to.
const historyRight = "$stream/s/#"

func (rd *reader) user() builtin.User {
	rules := []acl.Rule{{Effect: acl.Allow, Filter: "#"}}
	if rd.denied != historyRight {
		rules = append(rules, acl.Rule{Effect: acl.Allow, Actions: acl.Subscribe, Filter: historyRight})
	}
	if rd.denied != historyRight && rd.denied != "" {
		rules = append(rules, acl.Rule{Effect: acl.Deny, Actions: acl.Subscribe, Filter: rd.denied})
	}
	return builtin.User{Name: rd.name, Tenant: rd.tenant, Rules: rules, Version: shoal.AnyVersion}
}

func (r *streamRun) createUsers() {
	if !r.setUp.Users {
		return
	}
	for _, client := range slices.Sorted(maps.Keys(r.readers)) {
		rd := r.readers[client]
		_, password, err := r.system.users(0).Create(r.t.Context(), rd.user(), "")
		r.check(err)
		rd.password = password
	}
}

// changeRights denies a reader the topics of a filter, or historyRight, or nothing.
func (r *streamRun) changeRights(rd *reader, node int, denied string) {
	if !r.setUp.Users {
		return
	}
	r.receive()
	rd.model.SetDenied(rd.denied, denied)
	rd.model.SetWaits(false)
	rd.denied = denied
	_, err := r.system.users(node).Update(r.t.Context(), rd.user())
	r.check(err)
	r.handleEvents()
	rd.model.SetDenied(denied)
	rd.model.SetWaits(denied == historyRight)
}

// heal brings back the node that is offline, since the guarantees hold for one fault at a time.
func (r *streamRun) heal() {
	r.check(r.system.heal())
	r.noteNodes()
}

// fail causes a fault. With Hurry, the next step does not wait until the system has recovered.
func (r *streamRun) fail(s step) {
	failing := []int{s.Node}
	if faults[s.Do].hitsAll {
		failing = []int{0, 1, 2}
	}
	hit := r.interrupt(failing...)
	if faults[s.Do].crash {
		r.model.Crash()
	}
	finish := r.publishDuring(s)
	recovery, err := r.system.fail(s)
	finish()
	if s.Do != "isolate" && s.Do != "pause" { // otherwise the node may go on with the connections
		for _, rd := range hit {
			rd.model.Disconnect()
		}
	}
	r.check(err)
	r.noteNodes()
	r.settledAt = time.Now().Add(recovery + 3*time.Second)
	if !s.Hurry {
		r.sleep(recovery)
	}
}

// interrupt prepares for a fault of some nodes, and returns their readers, which give up.
func (r *streamRun) interrupt(failing ...int) (hit []*reader) {
	r.handleEvents()
	r.noteNodes(failing...)
	for _, rd := range r.readers {
		if rd.conn != nil && slices.Contains(failing, rd.conn.node) {
			rd.giveUp()
			hit = append(hit, rd)
		}
	}
	return hit
}

// redeclare removes the stream from the settings, deletes it, and declares it anew.
func (r *streamRun) redeclare() {
	r.heal()
	r.check(r.system.broker(0).Ready(r.t.Context())) // the stream exists
	settings := r.settings
	r.setSettings(step{Empty: true})
	r.fail(step{Do: "restart-all"})
	_, err := streams.Delete(r.t.Context(), r.system.broker(0), "s")
	r.check(err)
	r.model.Lose(time.Now(), time.Now())
	r.setSettings(settings)
	r.fail(step{Do: "restart-all"})
}

// replace loses all data: an empty system takes the place of the present one. Its readers remember
// only their last positions.
func (r *streamRun) replace() {
	r.heal()
	r.interrupt(0, 1, 2)
	r.model.Crash()
	switch s := r.system.(type) {
	case *single:
		s.kill()
		s.dir = s.t.TempDir()
		time.Sleep(time.Second)
		r.check(s.start())
	case *threeNodes:
		each(s.c.Kill)
		time.Sleep(time.Second)
		s.start()
	}
	r.model.Lose(time.Now(), time.Now())
	r.noteNodes()
	r.createUsers()
	r.mayLoseSessions()
}

// flush empties the shared store, if there is one. With a Fault, a node fails at the same time.
func (r *streamRun) flush(s step) {
	cluster, ok := r.system.(*threeNodes)
	if !ok || cluster.store == nil {
		return
	}
	r.sleep(time.Until(r.settledAt)) // what no node has read since a fault is only in the store
	unnoticedSince := time.Now()
	if s.Fault != "" {
		unnoticedSince = unnoticedSince.Add(-1500 * time.Millisecond) // "the loss of the last second"
		r.fail(step{Do: s.Fault, Node: s.Node, Hurry: true})
		r.mayLoseSessions()
	}
	r.mayHaveHoles = r.mayHaveHoles || s.Fault != "" || r.setUp.Window > 0
	for _, rd := range r.readers { // a backlog that was only in the store is lost, and that is told
		rd.mayBeForgotten = rd.mayBeForgotten || r.setUp.Window > 0 && rd.overlaps && rd.conn == nil
	}
	cluster.store.Empty()
	r.model.Lose(time.Now(), unnoticedSince)
	r.sleep(10 * time.Second) // the nodes notice the loss, and write everything else again
}

func (r *streamRun) mayLoseSessions() {
	for _, rd := range r.readers {
		rd.mayBeForgotten = rd.mayBeForgotten || rd.conn == nil
	}
}
