package presence

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// WatchOptions are the options of [Tracker.Watch]. The zero value watches all clients.
type WatchOptions struct {
	Prefix string // of the ClientIDs
	// Name makes the watcher run once for the cluster. Call Watch with the same Name on each node:
	// one is active, and if its node fails, another one starts with the present state. A Name
	// consists of letters, digits and the characters - _ .
	Name string
	// Known returns the Numbers of the clients that the application believes to be online, by
	// ClientID, for example from its database. It is called whenever the watcher starts. Clients of
	// which the broker has no record go offline with the reason [Unknown]. Without Known they would
	// stay online if the broker has lost its data, or if no watcher has run for an hour.
	Known func(ctx context.Context) (map[string]uint64, error)
}

// Watch calls fn with the last event of each client that is online or has gone offline within about
// the last hour, and then with the changes. It does so until ctx ends or the broker stops, and then
// returns the error of ctx or [shoal.ErrClosed]. Call it in the Run of a [shoal.Service].
//
// If fn returns an error or panics, it gets that client's last event again after a pause. The other
// clients go on, and the status reports a problem meanwhile. A watcher that is slow delays no
// client. It skips events, but gets the last one of each client, unless the client came and went
// more than an hour ago.
func (t *Tracker) Watch(ctx context.Context, o WatchOptions,
	fn func(ctx context.Context, e Event) error,
) error {
	if fn == nil {
		return errs.Invalidf("presence: Watch: the function is nil")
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

// refusalPause follows each event that the application refuses, to spare a database that fails.
const refusalPause = time.Millisecond

// watch runs a watcher of the application until ctx ends.
func (t *Tracker) watch(ctx context.Context, o WatchOptions, fn func(context.Context, Event) error,
	report func(error),
) error {
	changed, stop := t.follow()
	defer stop()
	w := newWatcher(t, o.Prefix, nil)
	w.emit = func(ctx context.Context, events []Event) {
		for _, e := range events {
			if ctx.Err() != nil {
				return
			}
			if err := guard.Call(t.cfg.Logger, func() error { return fn(ctx, e) }); err != nil {
				w.refuse(e.ClientID, err)
				syncx.Sleep(ctx, refusalPause)
			}
		}
	}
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
	// refused has the keys whose last event the application has refused, and refusal the last
	// reason.
	refused map[string]struct{}
	refusal error
}

// toldEvent is what a watcher remembers of an Event.
type toldEvent struct {
	recorded uint64 // the Number in the record; 0 for a client of WatchOptions.Known
	number   uint64 // the greatest Number that the program has got
	// clientID is "" if the client is offline.
	clientID string
}

func newWatcher(t *Tracker, prefix string, emit func(context.Context, []Event)) *watcher {
	return &watcher{
		Tracker: t, prefix: prefix, emit: emit,
		told: make(map[string]toldEvent), refused: make(map[string]struct{}),
	}
}

// refuse is called by emit for an event that has to come again.
func (w *watcher) refuse(clientID string, why error) {
	w.refused[keyOf(clientID)] = struct{}{}
	w.refusal = fmt.Errorf("the event of %.200q: %w", clientID, why)
}

// learn adds the clients of WatchOptions.Known.
func (w *watcher) learn(ctx context.Context, known func(context.Context) (map[string]uint64, error),
) error {
	numbers, err := known(ctx)
	for id, number := range numbers {
		if err == nil && strings.HasPrefix(id, w.prefix) {
			w.told[keyOf(id)] = toldEvent{number: number, clientID: id}
		}
	}
	return err
}

// run handles the changes until ctx ends.
func (w *watcher) run(ctx context.Context, changed *changes, report func(error)) {
	var pause time.Duration
	var retryAt time.Time // zero while no event is refused
	for changed.awaitUntil(ctx, retryAt) {
		r := changed.take()
		if !retryAt.IsZero() && !time.Now().Before(retryAt) {
			retryAt = time.Time{}
			r.keys = slices.AppendSeq(r.keys, maps.Keys(w.refused))
			slices.Sort(r.keys)
			r.keys = slices.Compact(r.keys)
		}
		if guard.Retry(ctx, report, func() error { return w.handle(ctx, r) }) != nil {
			return
		}
		for _, done := range r.done {
			close(done)
		}
		if len(w.refused) == 0 {
			pause = 0
			retryAt = time.Time{}
			report(nil)
			continue
		}
		report(fmt.Errorf("the watcher is out of date for %d of the clients, because its function "+
			"refuses %w", len(w.refused), w.refusal))
		if retryAt.IsZero() {
			pause = guard.NextPause(pause)
			retryAt = time.Now().Add(pause)
		}
	}
}

// handle emits the events of a round. It returns nil only if all of them were handled.
func (w *watcher) handle(ctx context.Context, r round) error {
	prefix := keyPrefix(w.prefix)
	keys := r.keys
	if r.all {
		clear(w.refused)           // all of them are tried again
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
	after := make([]toldEvent, len(records))
	for i, r := range records {
		delete(w.refused, r.Key)
		var e Event
		e, after[i] = w.next(r)
		if e.Number != 0 {
			events = append(events, e)
		}
	}
	if len(events) > 0 {
		w.emit(ctx, events)
	}
	for i, r := range records {
		switch _, refused := w.refused[r.Key]; {
		case refused: // the program knows what it knew before
		case after[i] == toldEvent{}:
			delete(w.told, r.Key)
		default:
			w.told[r.Key] = after[i]
		}
	}
	return ctx.Err()
}

// next returns the event for a record, and what the application knows after it. The event has the
// Number 0 if there is nothing new.
func (w *watcher) next(r shoal.Record) (Event, toldEvent) {
	e := decode(r)
	before := w.told[r.Key]
	switch {
	case e.Number == 0 && before.clientID != "":
		// Any later record has a greater Number than this.
		gone := eventOf(before.clientID, Unknown)
		gone.Time = time.Now().UTC()
		gone.Number = before.number + 1
		return gone, toldEvent{}
	case e.Number == 0:
		return Event{}, toldEvent{}
	case e.Number == before.recorded, !strings.HasPrefix(e.ClientID, w.prefix):
		return Event{}, before
	}
	now := toldEvent{recorded: e.Number, number: max(e.Number, before.number)}
	if e.Online {
		now.clientID = e.ClientID
	} else if e.Number < before.number {
		// A restore has brought an older record back, whose event the application would ignore.
		e.Number = before.number + 1
		now.number = e.Number
	}
	if r.Version <= w.handled {
		return Event{}, now
	}
	return e, now
}
