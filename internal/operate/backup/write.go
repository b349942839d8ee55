package backup

import (
	"io"
	"iter"
	"time"

	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Write writes a backup of data that comes from no running broker. A session is not used after the
// next one was asked for.
func Write(w io.Writer, began time.Time, retained []*core.Message,
	sessions iter.Seq[*fsm.SessionCopy],
) error {
	f := newWriter(w, release.FormatLevel, began, nil)
	// After an error of w, nothing more is written, and finish returns it.
	for _, m := range retained {
		_ = f.write(retainedRecord(m))
	}
	for s := range sessions {
		_ = f.write(sessionRecord(s))
		for i := range s.Subscriptions {
			_ = f.write(subscriptionRecord(&s.Subscriptions[i]))
		}
		for _, e := range s.Entries {
			_ = f.write(entryRecord(kindEntry, e))
		}
	}
	return f.finish()
}
