package presence

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

const (
	// writePause follows each round, so that many connections share one write to the disks.
	writePause = 100 * time.Millisecond
	// takeoverWait is how long a client that was taken over has for its next connection to be
	// recorded, before it counts as offline.
	takeoverWait = time.Second
	// maxWriteBytes is half of what a table takes in one write.
	maxWriteBytes = 2 << 20
)

// recorder makes the table agree with the connections of this node, and with the members of the
// cluster. Only the goroutine of Tracker.record uses it.
type recorder struct {
	*Tracker
	members []string
	self    string
	// floor is the greatest Number at the last reading of the whole table. Connections from before
	// that may have got a smaller one, from a clock that was set back.
	floor uint64
	// waiting has the keys of clients that were taken over, for the next round; see takeoverWait.
	waiting []string
	// excess is what the records of offline clients have had above usualSize, since excessSince.
	excess      int
	excessSince time.Time
}

// record runs the recorder until ctx ends.
func (t *Tracker) record(ctx context.Context, report func(error)) {
	r := &recorder{Tracker: t}
	for t.changes.await(ctx) {
		wrote := false
		_ = guard.Retry(ctx, report, func() (err error) {
			defer t.state.SetLoaded() // a full table must not keep the watchers from what it has
			next := t.changes.take()
			wrote, err = r.correct(ctx, next)
			if err != nil { // the next attempt also has the changes that come meanwhile
				t.changes.putBack(next)
			}
			return err
		})
		if wrote || len(r.waiting) > 0 {
			syncx.Sleep(ctx, writePause)
		}
		if len(r.waiting) > 0 {
			t.changes.add(r.waiting)
			r.waiting = nil
		}
	}
}

// correct corrects the records of a round. It reports whether one was wrong.
func (r *recorder) correct(ctx context.Context, changed round) (wrong bool, err error) {
	keys := changed.keys
	if changed.all {
		keys, err = r.suspects(ctx)
		if err != nil {
			return false, err
		}
	}
	var full error
	for len(keys) > 0 {
		list, rest, err := r.corrections(ctx, keys)
		if err != nil {
			return wrong, err
		}
		wrong = wrong || len(list) > 0
		_, err = r.table.Put(ctx, list...)
		if shoal.ReasonCodeOf(err, packets.Success) == packets.QuotaExceeded {
			// There is no space for further clients, but those with a record can still go offline.
			full = err
			_, err = r.table.Put(ctx, slices.DeleteFunc(list, isNew)...)
		}
		switch {
		case errors.Is(err, shoal.ErrConflict): // another node was faster; read the keys again
		case err != nil:
			return wrong, err
		default:
			keys = rest
		}
	}
	return wrong, full
}

func isNew(r shoal.Record) bool { return r.Version == 0 }

// suspects reads the whole table, and returns the keys of this node's clients, and of those that
// are online on this node or on one that is no member.
func (r *recorder) suspects(ctx context.Context) (keys []string, err error) {
	suspect := make(map[string]struct{})
	err = eachPage(ctx, r.table, clientPrefix, func(page []shoal.Record) error {
		r.members, r.self = r.broker.Members()
		for _, record := range page {
			if e := r.read(record); e.Online && !r.isElsewhere(&e) {
				suspect[record.Key] = struct{}{}
			}
		}
		return nil
	})
	r.floor = r.highest.Load()
	r.mu.Lock()
	defer r.mu.Unlock()
	for key := range r.local {
		suspect[key] = struct{}{}
	}
	return slices.Sorted(maps.Keys(suspect)), err
}

// read is decode, and notes the Number.
func (r *recorder) read(record shoal.Record) Event {
	e := decode(record)
	if e.Number > r.highest.Load() {
		r.highest.Store(e.Number)
	}
	return e
}

// isElsewhere reports whether a client is online on another member, which keeps that true.
func (r *recorder) isElsewhere(e *Event) bool {
	return e.Online && e.Node != r.self && slices.Contains(r.members, e.Node)
}

// corrections returns one write for the first keys, and the keys that it has not looked at.
func (r *recorder) corrections(ctx context.Context, keys []string,
) (list []shoal.Record, rest []string, err error) {
	records, rest, err := getPage(ctx, r.table, keys)
	if err != nil {
		return nil, nil, err
	}
	r.members, r.self = r.broker.Members() // after the records, which may name a new member
	list = records[:0]                     // it never overtakes the loop
	size := 0
	for i, record := range records {
		if size > maxWriteBytes {
			return list, keys[i:], nil
		}
		last := r.read(record)
		e, wrong := r.correction(record.Key, &last)
		switch {
		case !wrong:
			continue
		case e.Online || r.mayKeepOffline(&e):
			e.Number = max(e.Number, last.Number+step, r.floor+step)
			record.Value = e.encode()
		default: // a client without a record is offline too
			r.forgetEnd(record.Key)
			if isNew(record) {
				continue
			}
			record.Value = nil
		}
		list = append(list, record)
		size += len(record.Key) + len(record.Value)
	}
	return list, rest, nil
}

// mayKeepOffline reports whether there is space for the record of an offline client, and counts it.
func (r *recorder) mayKeepOffline(e *Event) bool {
	if time.Since(r.excessSince) >= forgetInterval {
		r.excess = 0
		r.excessSince = time.Now()
	}
	if r.memory.InReserve() || r.excess+e.excess() > maxNewExcess {
		return false
	}
	r.excess += e.excess()
	return true
}

// forgetEnd forgets the end of a connection that is not going to be recorded.
func (r *recorder) forgetEnd(key string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c, isLocal := r.local[key]; isLocal && c.connections == 0 {
		delete(r.local, key)
		r.offline -= c.event.size()
	}
}

// correction returns the event that must follow the last one of a client, if there is one. Each
// write brings its key here again, and only then is the end of a connection forgotten.
func (r *recorder) correction(key string, last *Event) (next Event, wrong bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	c, isLocal := r.local[key]
	next = c.event
	next.Node = r.self
	recorded := last.Node == r.self && last.Reason == next.Reason && last.Time.Equal(next.Time) &&
		last.Number >= next.Number
	switch {
	case c.connections > 0:
		// If a later connection is recorded, this one is about to end.
		if recorded || r.isElsewhere(last) && last.Number > next.Number {
			return next, false
		}
		next.Number = max(next.Number, last.Number+step, r.floor+step, c.written+step)
		c.written = next.Number
		r.local[key] = c
		return next, true
	case !isLocal:
		next = *last
		next.Online = false
		next.Reason = NodeDown
		wrong = last.Online && !r.isElsewhere(last)
		if wrong {
			r.stamp(&next)
		}
		return next, wrong
	case recorded, r.isElsewhere(last), !last.Online && last.Number > next.Number:
		delete(r.local, key)
		r.offline -= c.event.size()
		return next, false
	case next.Reason == TakenOver && time.Since(next.Time).Abs() < takeoverWait:
		r.waiting = append(r.waiting, key)
		return next, false
	}
	return next, true
}
