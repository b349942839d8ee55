package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/admission"
	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/topics"
)

// Check reads a backup to its end, and keeps nothing of it but the ClientIDs.
func Check(ctx context.Context, r io.Reader, progress func(Summary)) (Summary, error) {
	c := new(contents)
	f, err := c.read(r, progress, func() error {
		c.forget()
		return ctx.Err()
	})
	if err != nil {
		return Summary{}, err
	}
	return f.Summary, nil
}

// contents is a backup in memory.
type contents struct {
	bans     []admission.Ban
	retained []*core.Message
	wills    []engine.WillCopy
	sessions []*engine.SessionCopy
	// groupEntries are messages of shared groups that belong to no session of the backup.
	groupEntries []core.Entry

	messages  map[core.ID]*core.Message // so that sessions share a message, as they did before
	clientIDs map[string]struct{}
	last      *engine.SessionCopy // the session whose records are being read
	lastSeq   uint64              // of its last entry
}

// forget frees everything that is not needed to check the rest.
func (c *contents) forget() {
	*c = contents{clientIDs: c.clientIDs, last: c.last, lastSeq: c.lastSeq}
	if c.last != nil {
		c.last.Subscriptions, c.last.Entries = nil, nil
	}
}

// read reads and checks a whole backup. It calls next before each record, and ends with its error.
func (c *contents) read(r io.Reader, progress func(Summary), next func() error) (*reader, error) {
	f, err := newReader(r, progress)
	if err != nil {
		return nil, err
	}
	c.clientIDs = make(map[string]struct{})
	for {
		if err := next(); err != nil {
			return nil, err
		}
		rec, err := f.read()
		if err != nil {
			return nil, err
		}
		fields := codec.NewReader(rec[1:])
		err = c.add(rec[0], fields)
		if err = errors.Join(fields.Err(), err); err != nil || fields.More() {
			return nil, f.invalid(fmt.Sprintf("a record of kind %d is wrong (%v)", rec[0], err))
		}
		f.count(rec)
		if rec[0] == kindEnd {
			return f, f.checkEnd()
		}
	}
}

var errRecord = errors.New("a field has an impossible value")

// maxSeq is more than the number of any entry, and leaves room for the numbers of later ones.
const maxSeq = 1 << 62

// add checks one record, and adds it. A checksum does not show that a broker has written it.
func (c *contents) add(kind byte, r *codec.Reader) error {
	switch kind {
	case kindEnd:
		return nil
	case kindBan:
		ban, err := admission.ReadBan(r).Normalise(time.Time{}, false)
		c.bans = append(c.bans, ban)
		return err
	case kindRetained:
		m := record.ReadMessage(r)
		c.retained = append(c.retained, m)
		return checkMessage(m)
	case kindWill:
		w := engine.WillCopy{ClientID: r.String(), Encoded: r.Bytes()}
		c.wills = append(c.wills, w)
		return w.Check()
	case kindSession:
		return c.addSession(readSession(r))
	case kindSubscription:
		s := readSubscription(r)
		if c.last == nil || s.QoS > 2 || s.RetainHandling > 2 || !areIdentifiers(s.IDs) {
			return errRecord
		}
		c.last.Subscriptions = append(c.last.Subscriptions, s)
		return topics.ValidateFilter(s.TopicFilter)
	case kindEntry, kindGroupEntry:
		return c.addEntry(kind, record.ReadEntry(r))
	}
	return errors.New("this version does not know it")
}

func (c *contents) addSession(s *engine.SessionCopy) error {
	if _, twice := c.clientIDs[s.ClientID]; twice {
		return fmt.Errorf("the session %q is there twice", s.ClientID)
	}
	if s.ClientID == "" || s.Expiry == 0 || s.DisconnectedAt < 0 || s.Last > maxSeq ||
		slices.Contains(s.Received, 0) {
		return errRecord
	}
	c.clientIDs[s.ClientID] = struct{}{}
	c.sessions, c.last, c.lastSeq = append(c.sessions, s), s, 0
	return nil
}

func (c *contents) addEntry(kind byte, e core.Entry) error {
	if err := checkEntry(&e); err != nil {
		return err
	}
	e.Msg = c.shared(e.Msg)
	switch {
	case kind == kindGroupEntry && e.Share != "":
		c.groupEntries = append(c.groupEntries, e)
	case kind == kindEntry && c.last != nil && e.Seq > c.lastSeq && e.Seq <= c.last.Last:
		c.last.Entries, c.lastSeq = append(c.last.Entries, e), e.Seq
	default:
		return errRecord
	}
	return nil
}

func checkEntry(e *core.Entry) error {
	if e.QoS > 2 || e.State == core.Done || e.State != core.Queued && e.PacketID == 0 || e.Fresh ||
		!areIdentifiers(e.SubIDs) {
		return errRecord
	}
	return checkMessage(e.Msg)
}

func checkMessage(m *core.Message) error {
	if m.QoS > 2 || m.Origin != nil {
		return errRecord
	}
	return topics.ValidateName(m.TopicName)
}

// areIdentifiers reports whether all of ids are valid Subscription Identifiers.
func areIdentifiers(ids []uint32) bool {
	return !slices.ContainsFunc(ids, func(id uint32) bool { return id == 0 || id >= 1<<28 })
}

// shared returns an equal message that was read before, or m.
func (c *contents) shared(m *core.Message) *core.Message {
	if known := c.messages[m.ID]; known != nil && bytes.Equal(known.Payload, m.Payload) &&
		bytes.Equal(headOf(known), headOf(m)) {
		return known
	}
	if c.messages == nil {
		c.messages = make(map[core.ID]*core.Message)
	}
	c.messages[m.ID] = m
	return m
}

// headOf returns the encoding of a message without its payload.
func headOf(m *core.Message) []byte {
	head := *m
	head.Payload = nil
	return record.AppendMessage(nil, &head)
}
