package mqtt

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/internal/delivery"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// recordsTable has the record of each bridge, under its name.
const recordsTable = "shoal.mqtt-bridges"

// record is what a bridge must know after a restart, or on another node. It is stored as JSON. A
// bridge that has none is new, or has last run with a release up to 0.10.
type record struct {
	// Routes says which queue has got which topics, and Barriers keep the order after a change.
	Routes   []routeRecord `json:"routes,omitempty"`
	Barriers []*barrier    `json:"barriers,omitempty"`
	// Former has the queues that no route uses any more; see formerQueues.
	Former []string `json:"former,omitempty"`

	// HasSession says that the other broker should have a session for the bridge, and Subscribes
	// that this may have subscriptions.
	HasSession bool `json:"hasSession,omitempty"`
	Subscribes bool `json:"subscribes,omitempty"`
	// Resends says that the other broker has lost that session, and still lacks retained messages.
	Resends bool `json:"resends,omitempty"`
	// ReleasesAll says that the queue has messages that a release up to 0.10 may have started to
	// send; see client.Config.
	ReleasesAll bool `json:"releasesAll,omitempty"`
}

type routeRecord struct {
	Filter string `json:"filter"`
	Queue  string `json:"queue,omitempty"`
}

// recorder has the record of a running bridge, and stores its changes in the background. So
// messages keep crossing while the store is full.
type recorder struct {
	table   *shoal.Table
	key     string
	changed chan struct{}

	mu     sync.Mutex
	record record
	stored string
}

func newRecorder(ctx context.Context, bridge string) *recorder {
	return &recorder{
		table: shoal.BrokerOf(ctx).Table(recordsTable), key: bridge,
		changed: make(chan struct{}, 1),
	}
}

// load reads the record, and reports whether there is one.
func (r *recorder) load(ctx context.Context) (exists bool, err error) {
	found, err := r.table.Get(ctx, r.key)
	if err != nil || found.Version == 0 {
		return false, err
	}
	r.stored = string(found.Value)
	if err := json.Unmarshal(found.Value, &r.record); err != nil {
		return false, fmt.Errorf("mqtt: the record %q in the table %s is damaged; delete it: %w", r.key,
			recordsTable, err)
	}
	return true, nil
}

// update calls fn, which may read and change the record.
func (r *recorder) update(fn func(*record)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	fn(&r.record)
	syncx.Notify(r.changed)
}

// run stores the changes until ctx ends.
func (r *recorder) run(ctx context.Context) {
	pauses := delivery.Backoff{First: time.Second, Longest: longestPause}
	for syncx.Await(ctx, r.changed) == nil {
		// The broker itself reports why it cannot store anything.
		for r.store(ctx) != nil && syncx.Sleep(ctx, pauses.Next()) {
		}
		pauses.Reset()
	}
}

func (r *recorder) store(ctx context.Context) error {
	r.mu.Lock()
	value, err := json.Marshal(&r.record)
	r.mu.Unlock()
	if err != nil || string(value) == r.stored {
		return err
	}
	_, err = r.table.Put(ctx, shoal.Record{Key: r.key, Value: value, Version: shoal.AnyVersion})
	if err == nil {
		r.stored = string(value)
	}
	return err
}
