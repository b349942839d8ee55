package presence

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/shoalmq/shoal"
)

// The record of an offline client stays for a while, for watchers that begin later.
const (
	keepOffline = time.Hour
	// maxOffline is the number of such records above which they stay only for forgetInterval.
	maxOffline     = 100_000
	forgetInterval = time.Minute
)

// forget deletes old records of offline clients while this node is the first member.
func (t *Tracker) forget(ctx context.Context) {
	var before tableSummary
	for sleep(ctx, forgetInterval) {
		if members, self := t.broker.Members(); len(members) > 0 && members[0] != self {
			before = tableSummary{}
			continue
		}
		var now tableSummary
		_ = eachPage(ctx, t.table, clientPrefix, func(page []shoal.Record) error {
			var old []shoal.Record
			for _, r := range page {
				e := decode(r)
				now.add(r.Version, &e)
				if before.mayForget(r.Version, &e) {
					old = append(old, shoal.Record{Key: r.Key, Version: r.Version})
				}
			}
			t.delete(ctx, old)
			return nil
		}) // after an error, less is forgotten next time
		before = now
	}
}

// delete deletes records, except those that change meanwhile. After an error they stay.
func (t *Tracker) delete(ctx context.Context, list []shoal.Record) {
	for {
		if _, err := t.table.Put(ctx, list...); !errors.Is(err, shoal.ErrConflict) {
			return
		}
		list = slices.DeleteFunc(list, func(deletion shoal.Record) bool {
			r, err := t.table.Get(ctx, deletion.Key)
			return err != nil || r.Version != deletion.Version
		})
	}
}

// tableSummary describes the table at one reading.
type tableSummary struct {
	version, number uint64 // the greatest ones
	offline         int
}

func (s *tableSummary) add(version uint64, e *Event) {
	s.version, s.number = max(s.version, version), max(s.number, e.Number)
	if !e.Online {
		s.offline++
	}
}

// mayForget reports whether a record is deleted at the next reading. The one with the greatest
// Number stays, so that later ones are greater whatever the clocks say.
func (s *tableSummary) mayForget(version uint64, e *Event) bool {
	return !e.Online && version <= s.version && e.Number < s.number &&
		(s.offline > maxOffline || time.Since(e.Time) > keepOffline)
}
