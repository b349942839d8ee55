package presence

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// The record of an offline client stays for a while, for watchers that start later.
const (
	keepOffline = time.Hour
	// maxOffline is the number of such records above which they stay only for forgetInterval.
	maxOffline     = 100_000
	forgetInterval = time.Minute
)

// A client chooses its ClientID and its user name, which may have 65,535 bytes each. So the number
// of records does not limit their size, and what they have above usualSize has limits of its own.
const (
	usualSize = 512
	// maxNewExcess is what a node writes of that in a forgetInterval, for offline clients. Beyond
	// it, the record of such a client is deleted when the client goes offline.
	maxNewExcess = 2 << 20
	// maxExcess is the sum above which these records stay only for forgetInterval.
	maxExcess = 4 << 20
)

// size returns about the bytes of an event, in memory or as a record.
func (e *Event) size() int { return 128 + len(e.ClientID) + len(e.User) }

// excess returns what an event has above usualSize.
func (e *Event) excess() int { return max(0, e.size()-usualSize) }

// forget deletes old records of offline clients while this node is the first member.
func (t *Tracker) forget(ctx context.Context) {
	var before tableSummary
	for syncx.Sleep(ctx, forgetInterval) {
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
	offline, excess int    // of the offline clients
}

func (s *tableSummary) add(version uint64, e *Event) {
	s.version, s.number = max(s.version, version), max(s.number, e.Number)
	if !e.Online {
		s.offline++
		s.excess += e.excess()
	}
}

// mayForget reports whether a record is deleted at the next reading. The one with the greatest
// Number stays, so that later ones are greater whatever the clocks say.
func (s *tableSummary) mayForget(version uint64, e *Event) bool {
	crowded := s.offline > maxOffline || s.excess > maxExcess && e.excess() > 0
	return !e.Online && version <= s.version && e.Number < s.number &&
		(crowded || time.Since(e.Time) > keepOffline)
}
