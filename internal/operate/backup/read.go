package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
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

// contents is what a restore keeps of a backup: everything but the entries, of which it has the
// places.
type contents struct {
	correction int64 // of the clock of the broker that restores; see shiftRecord

	bans     []bans.Ban
	retained []*core.Message
	wills    []engine.WillCopy
	records  []table.Record
	sessions []*target
	// groupEntries has the offsets of the messages of shared groups that belong to no session.
	groupEntries []int64
	// groups has, for each group with entries, the messages that have their place in a session.
	groups map[string]idSet
	// once and twice have the messages that one entry has, and several.
	once, twice idSet
	// heldBytes is the cost of what a broker has in memory in any case, and queuedBytes that of the
	// entries.
	heldBytes, queuedBytes int64

	checking
}

// checking is what is needed to check the rest of a backup.
type checking struct {
	clientIDs map[string]struct{}
	bodies    readBodies
	last      *target // the session whose records are being read
	lastSeq   uint64  // of its last entry
	lastKey   string  // of the last record of a table
}

// forget frees everything that is not needed to check the rest.
func (c *contents) forget() {
	*c = contents{checking: c.checking}
	if c.last != nil {
		c.last.Subscriptions = nil
	}
}

func (c *contents) ofGroup(group string) idSet {
	if c.groups == nil {
		c.groups = make(map[string]idSet)
	}
	if c.groups[group] == nil {
		c.groups[group] = make(idSet)
	}
	return c.groups[group]
}

// maxIDBlocks limits contents.once. Beyond it, every message counts as shared.
const maxIDBlocks = 1 << 19

func (c *contents) isShared(id core.ID) bool {
	return len(c.once) >= maxIDBlocks || c.twice.has(id)
}

// read reads and checks a whole backup. It calls next before each record, and ends with its error.
func (c *contents) read(r io.Reader, progress func(Summary), next func() error) (*reader, error) {
	f, err := newReader(r, progress)
	if err != nil {
		return nil, err
	}
	c.clientIDs = make(map[string]struct{})
	c.once = make(idSet)
	c.twice = make(idSet)
	defer func() { c.checking = checking{} }()
	for {
		if err := next(); err != nil {
			return nil, err
		}
		rec, err := f.read()
		if err != nil {
			return nil, err
		}
		fields := codec.NewReader(rec[1:])
		err = c.add(rec[0], fields, f.Bytes)
		err = errors.Join(fields.Err(), err)
		if err != nil || fields.More() {
			return nil, f.invalid(fmt.Sprintf("a record of kind %d is wrong (%v)", rec[0], err))
		}
		f.count(rec)
		if rec[0] == kindEnd {
			return f, f.checkEnd()
		}
	}
}

var errRecord = errors.New("a field has an impossible value")

// maxSeq is more than the number of any entry, and leaves space for the numbers of later ones.
const maxSeq = 1 << 62

// add checks one record, and adds it. A checksum does not show that a broker has written it.
func (c *contents) add(kind byte, r *codec.Reader, offset int64) error {
	switch kind {
	case kindEnd:
		return nil
	case kindOrigin:
		if len(r.Bytes()) > maxOrigin {
			return errRecord
		}
		return nil
	case kindBan:
		ban, err := bans.Read(r).Normalise(time.Time{}, false)
		c.bans = append(c.bans, ban)
		return err
	case kindTable:
		stored := table.ReadRecord(r)
		if stored.Key() <= c.lastKey {
			return errRecord
		}
		c.records = append(c.records, stored)
		c.lastKey = stored.Key()
		c.heldBytes += stored.Size()
		w := writeOf(stored)
		return w.Check()
	case kindRetained:
		m := record.ReadMessage(r)
		c.retained = append(c.retained, m)
		c.heldBytes += int64(m.Cost())
		return checkMessage(m)
	case kindWill:
		w := engine.WillCopy{ClientID: r.String(), Encoded: r.Bytes()}
		c.wills = append(c.wills, w)
		return w.Check()
	case kindSession:
		return c.addSession(&target{SessionCopy: readSession(r), offset: offset})
	case kindSubscription:
		s := readSubscription(r)
		if c.last == nil || s.QoS > 2 || s.RetainHandling > 2 || !areIdentifiers(s.IDs) {
			return errRecord
		}
		c.last.Subscriptions = append(c.last.Subscriptions, s)
		return topics.ValidateFilter(s.TopicFilter)
	case kindEntry, kindGroupEntry, kindReference:
		return c.addEntry(readEntry(kind, r), offset)
	}
	return errors.New("this version does not know it")
}

func (c *contents) addSession(s *target) error {
	if _, twice := c.clientIDs[s.ClientID]; twice {
		return fmt.Errorf("the session %q is there twice", s.ClientID)
	}
	if s.ClientID == "" || s.Expiry == 0 || s.DisconnectedAt < 0 || s.Last > maxSeq {
		return errRecord
	}
	c.clientIDs[s.ClientID] = struct{}{}
	c.sessions = append(c.sessions, s)
	c.last = s
	c.lastSeq = 0
	return nil
}

func (c *contents) addEntry(e storedEntry, offset int64) error {
	if err := checkEntry(&e.Entry); err != nil {
		return err
	}
	if e.body != 0 && (!c.bodies.has(e.body) || len(e.Msg.Payload) > 0) {
		return errRecord
	}
	switch t := c.last; {
	case e.kind == kindGroupEntry && e.Share != "":
		c.groupEntries = append(c.groupEntries, offset)
	case e.kind == kindEntry && t != nil && e.Seq > c.lastSeq && e.Seq <= t.Last:
		t.left++
		c.lastSeq = e.Seq
		if e.State != core.Queued || e.PacketID != 0 {
			t.inFlight = t.left
		}
	default:
		return errRecord
	}
	if e.Share != "" {
		placed := c.ofGroup(e.Share)
		if e.kind == kindEntry && !e.IsRedeliverable() {
			placed.add(e.Msg.ID)
		}
	}
	c.countBody(&e, offset)
	return nil
}

// countBody records the payload of an entry, and whether another entry has it too.
func (c *contents) countBody(e *storedEntry, offset int64) {
	c.queuedBytes += int64(e.Msg.Cost())
	isBody := len(e.Msg.Payload) >= sessionkv.ShareFrom
	if isBody {
		c.bodies.add(offset)
	}
	if c.once == nil || len(c.once) >= maxIDBlocks || c.once.add(e.Msg.ID) {
		return
	}
	c.twice.add(e.Msg.ID)
	if isBody {
		c.queuedBytes -= int64(len(e.Msg.Payload))
	}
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

// areIdentifiers reports whether all of ids are valid Subscription Identifiers, or marks.
func areIdentifiers(ids []uint32) bool {
	invalid := func(id uint32) bool { return id == 0 || id >= 1<<28 }
	return !slices.ContainsFunc(core.Identifiers(ids), invalid)
}
