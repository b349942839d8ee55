//go:build integration

package growthtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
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
	runtime.GC() // the garbage of the last row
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
	return append(rows, row{"go-stream", 5000, readStream, plain})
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
	a.each(n, func(i int) error { return a.b.Ban(a.ctx, shoal.Ban{ClientID: fmt.Sprint(i)}) })
	a.each(n, func(i int) error {
		_, err := a.b.Unban(a.ctx, shoal.Ban{ClientID: fmt.Sprint(i)})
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

func readStream(r *run, n int) {
	s, err := streams.New(streams.Config{
		Streams: []streams.Stream{{Name: "all", Filters: []string{"site/#"}}},
	})
	require.NoError(r, err)
	a := r.start(shoal.WithHook(s))
	require.NoError(r, a.b.Ready(a.ctx))
	r.connect("gateway").publish(n, values, max(1, n/100))
	for i := range n / 100 {
		readAll(a, 100, s.Read(a.ctx, "all", streams.Query{Filter: fmt.Sprintf(values, i)}))
	}
}
