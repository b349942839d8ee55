//go:build integration

package growthtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/hook/devicetopics"
	"github.com/shoalmq/shoal/streams"
)

// api is a broker in the process of the test.
type api struct {
	*run
	b   *shoal.Broker
	ctx context.Context
}

func (r *run) start(options ...shoal.Option) api {
	b, err := shoal.New(append(options, shoal.WithAnonymous(), shoal.WithMemoryOnly(), quiet,
		shoal.WithListen("tcp://127.0.0.1:0"))...)
	require.NoError(r, err)
	require.NoError(r, b.Start(r.Context()))
	r.Cleanup(func() { require.NoError(r, b.Shutdown(context.Background())) })
	r.mqtt = b.Addrs()[0].String()
	return api{r, b, r.Context()}
}

// each measures n calls.
func (a api) each(n int, call func(i int) error) {
	a.measure(func() {
		for i := range n {
			if err := call(i); err != nil {
				a.Fatal(err)
			}
		}
	})
}

func valueOf(i int) shoal.Message {
	return shoal.Message{TopicName: fmt.Sprintf(values, i), Payload: reading, QoS: 1}
}

// readAll measures a loop over a list of at least n items.
func readAll[T any](a api, n int, list iter.Seq2[T, error]) {
	a.measure(func() {
		for _, err := range list {
			if err != nil {
				a.Fatal(err)
			}
			n--
		}
	})
	require.LessOrEqual(a, n, 0)
}

func goRows() (rows []row) {
	inProcess := func(w func(api, int)) work { return func(r *run, n int) { w(r.start(), n) } }
	plain := []reference{{"Publish and Next", inProcess(api.publishAndNext)}}
	add := func(name string, size int, w func(api, int)) {
		rows = append(rows, row{"go-" + name, size, inProcess(w), plain})
	}
	add("publish", 10_000, api.publishAndNext)
	add("batch", 5000, api.publishBatch)
	add("subscribe", 500, func(a api, n int) { a.repeat(func() { a.subscribe(n) }) })
	add("request", 2000, api.request)
	add("request-matching", 500, api.requestMatching)
	add("send", 500, api.send)
	add("retained", 5000, api.retained)
	add("delete-retained", 5000, api.deleteRetained)
	add("table", 5000, api.table)
	add("bans", 1000, func(a api, n int) { a.repeat(func() { a.bans(n) }) })
	add("backup", 5000, api.backupAndRestore)
	add("sessions", 500, api.sessions)
	add("queue", 5000, func(a api, n int) {
		a.fillQueue(n)
		a.repeat(func() {
			readAll(a, n, a.b.QueuedMessages(a.ctx, shoal.QueueQuery{ClientID: "backend"}))
		})
	})
	add("filters", 5000, func(a api, n int) {
		a.connect("backend").subscribe(n, values)
		a.repeat(func() { readAll(a, n, a.b.Filters(a.ctx, shoal.FilterQuery{})) })
	})
	add("levels", 5000, func(a api, n int) {
		a.fillRetained(n)
		a.repeat(func() { readAll(a, n, a.b.RetainedLevels(a.ctx, "site/")) })
	})
	add("retained-filters", 2000, api.retainedForFilters)
	add("watched-tables", 1000, api.watchedTables)
	add("groups-of-a-member", 300, api.listGroupsOfAMember)
	add("revoke", 500, api.revoke)
	add("services", 1000, api.services)
	return append(rows, row{"go-stream", 5000, readStream, plain},
		row{"go-streams", 50, manyStreams, plain}, row{"go-least-loaded", 100, leastLoaded, plain},
		row{"go-users-of-a-device-rule", 1000, usersOfADeviceRule, nil},
		row{"go-by-hand", 5000, acknowledgeBackwards, nil},
		row{"go-handler-filters", 500, handlerFilters, plain},
		row{"go-discard-letters", 1000, discardLetters, plain},
		row{"go-tenant-histories", 200, tenantHistories, plain},
		row{"go-group-beside-a-full-queue", 300, groupBesideAFullQueue, plain})
}

func (a api) subscription(filter string) *shoal.Subscription {
	sub, err := a.b.Subscribe(a.ctx, []string{filter}, shoal.SubscribeOptions{QoS: 1})
	require.NoError(a, err)
	return sub
}

func (a api) publishAndNext(n int) {
	sub := a.subscription("#")
	a.each(n, func(i int) error {
		err := a.b.Publish(a.ctx, valueOf(i))
		if err == nil {
			_, err = sub.Next(a.ctx)
		}
		return err
	})
}

func (a api) publishBatch(n int) {
	a.fillQueue(0)
	batch := make([]shoal.Message, n)
	for i := range batch {
		batch[i] = valueOf(i)
	}
	a.each(1, func(int) error { return errors.Join(a.b.PublishBatch(a.ctx, batch)...) })
}

func (a api) subscribe(n int) {
	subs := make([]*shoal.Subscription, n)
	a.each(n, func(i int) error {
		subs[i] = a.subscription(fmt.Sprintf(values, i))
		return nil
	})
	a.each(n, func(i int) error { return subs[i].Close() })
}

func (a api) request(n int) {
	sub := a.subscription("site/#")
	go func() {
		for m, err := sub.Next(a.ctx); err == nil; m, err = sub.Next(a.ctx) {
			// The request fails without this response.
			_ = a.b.Publish(a.ctx, shoal.Message{
				TopicName: m.Properties.ResponseTopic.Value, Properties: m.Properties,
			})
		}
	}()
	a.each(n, func(i int) error {
		_, err := a.b.Request(a.ctx, valueOf(i))
		return err
	})
}

// requestMatching has n requests open at once, whose replies come in a random order.
func (a api) requestMatching(n int) {
	sub := a.subscription("devices/+/request")
	var open sync.WaitGroup
	a.measure(func() {
		for i := range n {
			reply := fmt.Sprintf("devices/%d/reply", i)
			request := shoal.Message{TopicName: fmt.Sprintf("devices/%d/request", i)}
			open.Go(func() {
				_, err := a.b.RequestMatching(a.ctx, request, "devices/+/reply",
					func(m shoal.Message) bool { return m.TopicName == reply })
				assert.NoError(a, err)
			})
			_, err := sub.Next(a.ctx)
			require.NoError(a, err)
		}
		for _, i := range rand.Perm(n) {
			reply := shoal.Message{TopicName: fmt.Sprintf("devices/%d/reply", i)}
			require.NoError(a, a.b.Publish(a.ctx, reply))
		}
		open.Wait()
	})
}

func (a api) send(n int) {
	for i := range n {
		a.connect(fmt.Sprint("device", i))
	}
	a.each(n, func(i int) error {
		return a.b.Send(a.ctx, fmt.Sprint("device", i), shoal.Message{TopicName: "command"})
	})
}

func (a api) retained(n int) {
	a.fillRetained(n)
	a.each(n, func(i int) error {
		_, err := a.b.Retained(fmt.Sprintf("+/%d/#", i))
		return err
	})
}

func (a api) deleteRetained(n int) {
	a.fillRetained(n)
	a.each(n, func(i int) error {
		_, err := a.b.DeleteRetained(a.ctx, fmt.Sprintf("site/%d/#", i))
		return err
	})
}

func (a api) table(n int) {
	t := a.b.Table("devices")
	a.each(n, func(i int) error {
		_, err := t.Put(a.ctx, shoal.Record{Key: fmt.Sprint(i, "/"), Value: reading})
		return err
	})
	a.each(n, func(i int) error {
		_, err := t.List(a.ctx, shoal.TableListOptions{Prefix: fmt.Sprint(i, "/")})
		return err
	})
}

func (a api) bans(n int) {
	ids := numbered(n, "device%06d")
	a.each(n, func(i int) error { return a.b.Ban(a.ctx, shoal.Ban{ClientID: ids[i]}) })
	a.each(n, func(i int) error {
		_, err := a.b.Unban(a.ctx, shoal.Ban{ClientID: ids[i]})
		return err
	})
}

func (a api) backupAndRestore(n int) {
	a.fillQueue(n)
	a.fillRetained(n)
	var file bytes.Buffer
	other := a.start()
	a.measure(func() {
		_, err := a.b.Backup(a.ctx, &file, shoal.BackupOptions{})
		require.NoError(a, err)
		_, err = other.b.Restore(a.ctx, &file, shoal.BackupOptions{})
		require.NoError(a, err)
	})
}

func (a api) sessions(n int) {
	a.fillSessions(n)
	a.each(n, func(i int) error {
		id := fmt.Sprint("device", i)
		_, err := a.b.Client(a.ctx, id, shoal.ClientOptions{})
		return errors.Join(err, a.b.DeleteSession(a.ctx, id))
	})
}

// newStream returns the stream "all".
func newStream(r *run) *streams.Streams {
	s, err := streams.New(streams.Config{
		Streams: []streams.Stream{{Name: "all", Filters: []string{"site/#"}}},
	})
	require.NoError(r, err)
	return s
}

func readStream(r *run, n int) {
	s := newStream(r)
	a := r.start(shoal.WithHook(s))
	require.NoError(r, a.b.Ready(a.ctx))
	r.connect("gateway").publish(n, values, max(1, n/100))
	for i := range n / 100 {
		readAll(a, 100, s.Read(a.ctx, "all", streams.Query{Filter: fmt.Sprintf(values, i)}))
	}
}

// retainedForFilters has one subscription with a filter for each retained message.
func (a api) retainedForFilters(n int) {
	a.fillRetained(n)
	filters := strings.Fields(lines(n, "site/%d/+"))
	a.repeat(func() {
		a.each(1, func(int) error {
			sub, err := a.b.Subscribe(a.ctx, filters, shoal.SubscribeOptions{})
			require.NoError(a, err)
			for range n {
				_, err = sub.Next(a.ctx)
			}
			return errors.Join(err, sub.Close())
		})
	})
}

func (a api) watchedTables(n int) {
	var watching sync.WaitGroup
	watching.Add(n)
	for i := range n {
		begun := sync.OnceFunc(watching.Done)
		go func() {
			// It ends with the test.
			_ = a.b.Table(fmt.Sprint(i)).Watch(a.ctx, func(context.Context, []string) { begun() })
		}()
	}
	watching.Wait()
	a.repeat(func() {
		a.each(n, func(i int) error {
			record := shoal.Record{Key: "state", Value: reading, Version: shoal.AnyVersion}
			_, err := a.b.Table(fmt.Sprint(i)).Put(a.ctx, record)
			return err
		})
	})
}

// revoke revokes and bans users while as many other clients are connected.
func (a api) revoke(n int) {
	for i := range n {
		a.connect(fmt.Sprint("device", i))
	}
	a.repeat(func() {
		a.each(n, func(i int) error {
			user := fmt.Sprint("user", i)
			return errors.Join(a.b.Revoke(a.ctx, user), a.b.Ban(a.ctx, shoal.Ban{Principal: user}))
		})
	})
}

// services runs n services, passes n times the check that each CONNECT passes, and ends them.
func (a api) services(n int) {
	ctx, cancel := context.WithCancel(a.ctx)
	defer cancel()
	var running sync.WaitGroup
	begun := make(chan struct{})
	wait := func(ctx context.Context, _ *shoal.Broker, report func(error)) error {
		report(nil)
		begun <- struct{}{}
		<-ctx.Done()
		return nil
	}
	a.each(n, func(i int) error {
		running.Go(func() {
			s := shoal.Service{Name: fmt.Sprint("s", i), HoldClients: true, Run: wait}
			if err := a.b.RunService(ctx, s); err != nil {
				a.Error(err)
			}
		})
		<-begun
		return nil
	})
	a.each(n, func(int) error { return a.b.Ready(a.ctx) })
	a.measure(func() {
		cancel()
		running.Wait()
	})
}

// usersOfADeviceRule has a rule that names n users, and lets each of them connect many times.
func usersOfADeviceRule(r *run, n int) {
	users := numbered(n, "user%d")
	hook, err := devicetopics.New(devicetopics.Config{Subscriptions: []devicetopics.Subscription{
		{Filter: "commands/%u/#", For: devicetopics.Clients{Users: users}},
	}})
	require.NoError(r, err)
	api{run: r}.each(40*n, func(i int) error {
		client := shoal.ClientInfo{Principal: &shoal.Principal{Name: users[i%n]}}
		return hook.InterceptConnect(r.Context(), &shoal.ConnectEvent{Client: client})
	})
}

// manyStreams publishes to one of n streams.
func manyStreams(r *run, n int) {
	var cfg streams.Config
	for i := range n {
		filters := []string{fmt.Sprintf(values, i)}
		cfg.Streams = append(cfg.Streams, streams.Stream{Name: fmt.Sprint("s", i), Filters: filters})
	}
	s, err := streams.New(cfg)
	require.NoError(r, err)
	a := r.start(shoal.WithHook(s))
	require.NoError(r, a.b.Ready(a.ctx))
	a.each(400*n, func(int) error { return a.b.Publish(a.ctx, valueOf(0)) })
}

// leastLoaded lets n members join, get five messages each, and leave.
func leastLoaded(r *run, n int) {
	a := r.start(shoal.WithSharedStrategy(shoal.SharedLeastLoaded))
	members := make([]*shoal.Subscription, n)
	a.repeat(func() {
		for i := range members {
			members[i] = a.subscription("$share/workers/site/#")
		}
		a.each(5*n, func(i int) error { return a.b.Publish(a.ctx, valueOf(i)) })
		a.each(n, func(i int) error { return members[i].Close() })
	})
}

// handlerFilters has one handler with n filters, and two messages for each filter.
func handlerFilters(r *run, n int) {
	var handled atomic.Int64
	count := func(context.Context, shoal.Message) error {
		handled.Add(1)
		return nil
	}
	a := r.start(shoal.WithSubscription("devices", numbered(n, values), count))
	require.NoError(r, a.b.Ready(a.ctx))
	a.measure(func() {
		a.connect("gateway").publish(2*n, values, n)
		a.await("all are handled", func() bool { return handled.Load() >= int64(2*n) })
	})
}

// discardLetters discards n dead letters one by one, the newest first.
func discardLetters(r *run, n int) {
	refuse := func(context.Context, shoal.Message) error { return shoal.SetAside("wrong") }
	a := r.start(shoal.WithSubscription("strict", []string{"site/#"}, refuse))
	require.NoError(r, a.b.Ready(a.ctx))
	gateway, last := a.connect("gateway"), 0
	letter := func(id int) shoal.DeadLetterQuery {
		return shoal.DeadLetterQuery{Bridge: "subscription/strict", IDs: []uint64{uint64(id)}}
	}
	a.repeat(func() {
		gateway.publish(n, values, n)
		last += n
		a.await("the last letter is kept", func() bool {
			page, _ := a.b.DeadLettersPage(a.ctx, letter(last), shoal.Paging{}) // none at first
			return len(page.Items) == 1
		})
		a.each(n, func(i int) error {
			count, err := a.b.DiscardDeadLetters(a.ctx, letter(last-i))
			if err == nil && count != 1 {
				err = fmt.Errorf("%d letters were discarded", count)
			}
			return err
		})
	})
}

// tenantHistories describes each of n tenants, which all have messages in a stream.
func tenantHistories(r *run, n int) {
	a, manager := r.startWithTenants(n, false)
	a.each(n, func(i int) error {
		_, err := manager.Get(a.ctx, fmt.Sprint("t", i))
		return err
	})
}

// groupBesideAFullQueue publishes to a group of n members while another consumer refuses messages.
func groupBesideAFullQueue(r *run, n int) {
	a := r.start(shoal.WithLimits(shoal.Limits{QueuedMessages: 5}),
		shoal.WithRefuseWhenFull("client:backend"))
	a.connectWith(persistent("backend"), "other").close()
	a.await("the queue refuses", func() bool {
		return a.b.Publish(a.ctx, shoal.Message{TopicName: "other", QoS: 1}) != nil
	})
	for range n {
		a.subscription("$share/workers/site/#")
	}
	a.each(30*n, func(i int) error { return a.b.Publish(a.ctx, valueOf(i)) })
}

// listGroupsOfAMember lists n groups whose only member has five messages for each of them.
func (a api) listGroupsOfAMember(n int) {
	c := a.connectWith(persistent("backend"))
	c.subscribe(n, "$share/workers/"+values)
	c.close()
	a.connect("gateway").publish(5*n, values, n)
	a.repeat(func() { readAll(a, n, a.b.SharedGroups(a.ctx, shoal.FilterQuery{})) })
	for g, err := range a.b.SharedGroups(a.ctx, shoal.FilterQuery{}) {
		require.NoError(a, err)
		require.Equal(a, 5, g.Backlog, g.Name)
	}
}

// acknowledgeBackwards takes n messages and then acknowledges the last one first, several times.
// It raises Limits.InFlight, because Next returns no more unacknowledged messages than that.
func acknowledgeBackwards(r *run, n int) {
	a := r.start(shoal.WithLimits(shoal.Limits{InFlight: math.MaxUint16}))
	sub, err := a.b.Subscribe(a.ctx, []string{"site/#"}, shoal.SubscribeOptions{
		Name: "backend", AcknowledgeByHand: true, Buffer: n, BufferBytes: n << 10,
	})
	require.NoError(a, err)
	gateway, taken := a.connect("gateway"), make([]shoal.Message, n)
	for range rounds {
		gateway.publish(n, values, 500)
		a.each(n, func(i int) (err error) {
			taken[i], err = sub.Next(a.ctx)
			return err
		})
		slices.Reverse(taken)
		a.measure(func() {
			for i := range taken {
				taken[i].Acknowledge()
			}
		})
	}
}
