package backup

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// A backup has wall times, because the steady time differs from one broker to another; see package
// clock. The correction is added when a record is written, and subtracted when it is restored.

// shiftRecord returns a record whose steady time, if it has one, is later by some nanoseconds.
func shiftRecord(rec []byte, by int64) []byte {
	r := codec.NewReader(rec[1:])
	switch {
	case rec[0] == kindSession:
		c := readSession(r)
		shiftSession(c, by)
		return sessionRecord(c)
	case rec[0] == kindRetained:
		m := record.ReadMessage(r)
		shiftMessage(m, by)
		return retainedRecord(m)
	case isEntry(rec[0]):
		e := record.ReadEntry(r)
		shiftMessage(e.Msg, by)
		return entryRecord(rec[0], e)
	}
	return rec
}

// shiftSession rounds up, so that the session does not expire too early.
func shiftSession(c *fsm.SessionCopy, by int64) {
	if c.DisconnectedAt != 0 {
		c.DisconnectedAt = max(1, time.Unix(c.DisconnectedAt, by).Add(time.Second-1).Unix())
	}
}

func shiftMessage(m *core.Message, by int64) {
	if m.Expires != 0 {
		m.Expires = max(1, m.Expires+by)
	}
}
