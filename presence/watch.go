package presence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/guard"
)

// WatchOptions are the options of [Tracker.Watch]. The zero value watches all clients.
type WatchOptions struct {
	Prefix string // of the ClientIDs
	// Name makes the watcher run once for the cluster. Call Watch with the same Name on each node:
	// one is active, and if its node fails, another one begins with the present state. A Name
	// consists of letters, digits and the characters - _ .
	Name string
	// Known returns the Numbers of the clients that are online for all that the program knows, such
	// as the rows of its database, by ClientID. It is called whenever the watcher begins. Those of
	// which the broker has no record go offline with the reason [Unknown]. Without Known they would
	// stay online if the broker has lost its data, or if no watcher has run for an hour.
	Known func(ctx context.Context) (map[string]uint64, error)
}

// Watch calls fn with the last event of each client that is online or has gone offline within about
// the last hour, and then with the changes. It does so until ctx ends or the broker stops, and then
// returns the error of ctx or [shoal.ErrClosed]. Call it in the Run of a [shoal.Service].
//
// If fn returns an error or panics, it is called again after a pause, and the status has a problem
// meanwhile. A watcher that is slow delays no client. It skips events, but gets the last one of
// each client, unless that has come and gone more than an hour ago.
func (t *Tracker) Watch(ctx context.Context, o WatchOptions,
	fn func(ctx context.Context, e Event) error,
) error {
	if fn == nil {
		return errors.New("presence: Watch: the function is nil")
	}
	if err := t.state.Await(ctx); err != nil {
		return err
	}
	running, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	wg.Go(func() {
		select {
		case <-t.state.Stopped():
			cancel()
		case <-running.Done():
		}
	})
	s := shoal.Service{Name: tableName + "." + o.Name, Once: o.Name != ""}
	if o.Name == "" {
		s.Name = fmt.Sprintf("%s-watcher-%d", tableName, t.unnamed.Add(1))
	}
	s.Run = func(ctx context.Context, _ *shoal.Broker, report func(error)) error {
		return t.watch(ctx, o, fn, report)
	}
	if err := t.broker.RunService(running, s); err != nil {
		return fmt.Errorf("presence: Watch: %w", err)
	}
	return cmp.Or(ctx.Err(), shoal.ErrClosed)
}

// watch runs a watcher of the program until ctx ends.
func (t *Tracker) watch(ctx context.Context, o WatchOptions, fn func(context.Context, Event) error,
	report func(error),
) error {
	changed, stop := t.follow()
	defer stop()
	w := newWatcher(t, o.Prefix, func(ctx context.Context, events []Event) {
		for _, e := range events {
			_ = guard.Retry(ctx, report, func() error { return fn(ctx, e) })
		}
	})
	if o.Known != nil {
		if err := w.learn(ctx, o.Known); err != nil {
			return fmt.Errorf("WatchOptions.Known: %w", err)
		}
	}
	w.run(ctx, changed, report)
	return nil
}

// watcher turns the changes of the table into events. Only one goroutine uses it.
type watcher struct {
	*Tracker
	prefix string
	// emit returns when the events are handled, or ctx has ended. No two are of the same client.
	emit func(ctx context.Context, events []Event)
	// told has the last event of each client with a record, by key.
	told map[string]toldEvent
	// handled is the version up to which an earlier watcher has handled the records.
	handled uint64
}

// toldEvent is what a watcher remembers of an Event.
type toldEvent struct {
	number uint64
	// clientID is "" if the client is offline.
	clientID string
	// byProgram is set if the event is from WatchOptions.Known, and so has not been emitted.
	byProgram bool
}

func newWatcher(t *Tracker, prefix string, emit func(context.Context, []Event)) *watcher {
	return &watcher{Tracker: t, prefix: prefix, emit: emit, told: make(map[string]toldEvent)}
}

// learn adds the clients of WatchOptions.Known.
func (w *watcher) learn(ctx context.Context, known func(context.Context) (map[string]uint64, error),
) error {
	numbers, err := known(ctx)
	for id, number := range numbers {
		if err == nil && strings.HasPrefix(id, w.prefix) {
			w.told[keyOf(id)] = toldEvent{number: number, clientID: id, byProgram: true}
		}
	}
	return err
}

// run handles the changes until ctx ends.
func (w *watcher) run(ctx context.Context, changed *changes, report func(error)) {
	for changed.await(ctx) {
		r := changed.take()
		if guard.Retry(ctx, report, func() error { return w.handle(ctx, r) }) != nil {
			return
		}
		for _, done := range r.done {
			close(done)
		}
	}
}

// handle emits the events of a round. It returns nil only if all of them were handled.
func (w *watcher) handle(ctx context.Context, r round) error {
	prefix := keyPrefix(w.prefix)
	keys := r.keys
	if r.all {
		gone := maps.Clone(w.told) // those whose records are not found
		err := eachPage(ctx, w.table, prefix, func(page []shoal.Record) error {
			for _, record := range page {
				delete(gone, record.Key)
			}
			return w.tell(ctx, page)
		})
		if err != nil {
			return err
		}
		keys = slices.Sorted(maps.Keys(gone))
		w.handled = 0 // a table that is replaced may have smaller versions
	}
	keys = slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		return !strings.HasPrefix(key, prefix)
	})
	for len(keys) > 0 {
		page, rest, err := getPage(ctx, w.table, keys)
		if err != nil {
			return err
		}
		keys = rest
		if err := w.tell(ctx, page); err != nil {
			return err
		}
	}
	return nil
}

// tell emits what is new in some records.
func (w *watcher) tell(ctx context.Context, records []shoal.Record) error {
	events := make([]Event, 0, len(records))
	for _, r := range records {
		e := decode(r)
		before := w.told[r.Key]
		untold := e.Number != before.number || before.byProgram
		switch {
		case e.Number == 0:
			delete(w.told, r.Key)
			if before.clientID != "" {
				// Any later record has a greater Number than this.
				gone := eventOf(before.clientID, Unknown)
				gone.Time = time.Now().UTC()
				gone.Number = before.number + 1
				events = append(events, gone)
			}
		case untold && strings.HasPrefix(e.ClientID, w.prefix):
			now := toldEvent{number: e.Number}
			if e.Online {
				now.clientID = e.ClientID
			}
			w.told[r.Key] = now
			if r.Version > w.handled {
				events = append(events, e)
			}
		}
	}
	if len(events) > 0 {
		w.emit(ctx, events)
	}
	return ctx.Err()
}
