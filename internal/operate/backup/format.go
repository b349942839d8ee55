package backup

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/packets"
)

// A backup is the text magic, followed by frames:
//
//	length of the record   4 bytes, big-endian
//	record                 its kind, and then its fields as package codec encodes them
//	checksum               4 bytes, big-endian: CRC-32C of all lengths and records so far
//
// So a frame that is changed, missing or out of place is noticed. The first record is kindBegin and
// the last one kindEnd. The subscriptions and entries of a session follow its record.

const magic = "shoal backup\n"

// The kinds of records.
const (
	kindBegin        byte = iota + 1 // format level, time in Unix nanoseconds
	kindEnd                          // nothing
	kindBan                          // see bans.Append
	kindRetained                     // see record.AppendMessage
	kindWill                         // ClientID, and the will as engine.EncodeWill encodes it
	kindSession                      // see sessionRecord
	kindSubscription                 // see subscriptionRecord
	kindEntry                        // see record.AppendEntry
	kindGroupEntry                   // the same for a message of a group that has no session
)

// kindReference is the kind of the entry, the offset of the frame with its payload, and the entry
// without that; see bodies.go.
const kindReference byte = 10

// kindTable is a record of a table, as table.Record.Append encodes it.
const kindTable byte = 11

// kindOrigin is a text that says where the backup was made.
const kindOrigin byte = 12

// maxRecord is the size of the largest record: the largest packet of MQTT, and space for the rest.
const maxRecord = 256<<20 + 1<<20

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrInvalid is shoal.ErrInvalidBackup.
var ErrInvalid = errors.New("shoal: invalid backup")

func beginRecord(level int, began time.Time) []byte {
	rec := codec.AppendUint([]byte{kindBegin}, uint64(level))
	return codec.AppendUint(rec, uint64(began.UnixNano()))
}

func originRecord(origin string) []byte { return codec.AppendString([]byte{kindOrigin}, origin) }

func retainedRecord(m *core.Message) []byte {
	return record.AppendMessage([]byte{kindRetained}, m.WithoutOrigin())
}

func willRecord(w engine.WillCopy) []byte {
	return codec.AppendBytes(codec.AppendString([]byte{kindWill}, w.ClientID), w.Encoded)
}

func sessionRecord(c *fsm.SessionCopy) []byte {
	b := codec.AppendUint(codec.AppendString([]byte{kindSession}, c.ClientID), uint64(c.Expiry))
	b = codec.AppendUint(codec.AppendUint(b, uint64(c.DisconnectedAt)), c.Last)
	b = codec.AppendUint(c.Creator.Append(b), uint64(len(c.Received)))
	for _, id := range c.Received {
		b = codec.AppendUint(b, uint64(id))
	}
	return b
}

func readSession(r *codec.Reader) *fsm.SessionCopy {
	c := &fsm.SessionCopy{
		ClientID: r.String(), Expiry: r.Uint32(), DisconnectedAt: int64(r.Uint()), Last: r.Uint(),
		Creator: fsm.ReadCreator(r),
	}
	for range r.Count() {
		c.Received = append(c.Received, uint16(r.Uint()))
	}
	return c
}

func subscriptionRecord(s *fsm.CopiedSubscription) []byte {
	b := append(codec.AppendString([]byte{kindSubscription}, s.TopicFilter), byte(s.QoS))
	b = codec.AppendBool(codec.AppendBool(b, s.NoLocal), s.RetainAsPublished)
	b = codec.AppendUint(append(b, s.RetainHandling), uint64(len(s.IDs)))
	for _, id := range s.IDs {
		b = codec.AppendUint(b, uint64(id))
	}
	if s.RetainedPending || s.Cursor != nil {
		b = codec.AppendBool(b, s.RetainedPending)
	}
	if s.Cursor != nil {
		b = s.Cursor.Append(b)
	}
	return b
}

func readSubscription(r *codec.Reader) fsm.CopiedSubscription {
	s := fsm.CopiedSubscription{Subscription: packets.Subscription{
		TopicFilter: r.String(), QoS: packets.QoS(r.Byte()), NoLocal: r.Bool(),
		RetainAsPublished: r.Bool(), RetainHandling: r.Byte(),
	}}
	for range r.Count() {
		s.IDs = append(s.IDs, r.Uint32())
	}
	s.RetainedPending = r.More() && r.Bool()
	if r.More() {
		s.Cursor = core.ReadCursor(r)
	}
	return s
}

// entryRecord leaves out the exchange with the publisher, whose logical times another cluster would
// compare with its own.
func entryRecord(kind byte, e core.Entry) []byte {
	e.Fresh = false
	e.Msg = e.Msg.WithoutOrigin()
	return record.AppendEntry([]byte{kind}, &e)
}

// Summary is the internal form of shoal.BackupSummary, which has the documentation.
type Summary struct {
	Began         time.Time
	Sessions      int
	Subscriptions int
	Messages      int
	Wills         int
	Retained      int
	Bans          int
	Records       int
	Bytes         int64
	Origin        string
	Users         int
	Rules         int
	Names         string
	Others        string
	Resumed       string
}

// progressInterval is the shortest time between two reports of the progress.
const progressInterval = 200 * time.Millisecond

// counter counts records, and reports the progress.
type counter struct {
	Summary
	progress func(Summary) // may be nil
	reported time.Time
	names    names
}

// frameCost is the size of a frame without its record.
const frameCost = 8

func (c *counter) count(rec []byte) {
	c.Bytes += int64(len(rec) + frameCost)
	switch rec[0] {
	case kindBegin:
		c.Bytes += int64(len(magic))
	case kindBan:
		c.Bans++
	case kindTable:
		c.countRecord(table.ReadRecord(codec.NewReader(rec[1:])))
	case kindOrigin:
		c.Origin = codec.NewReader(rec[1:]).String()
	case kindEnd:
		c.Names = c.names.String()
	case kindRetained:
		c.Retained++
	case kindWill:
		c.Wills++
	case kindSession:
		c.Sessions++
		c.names.add(nounSession, codec.NewReader(rec[1:]).String())
	case kindSubscription:
		c.Subscriptions++
	case kindEntry, kindGroupEntry, kindReference:
		c.Messages++
	}
	c.report(rec[0] == kindEnd)
}

func (c *counter) countRecord(r table.Record) {
	c.Records++
	c.names.addRecord(r)
	c.Users, c.Rules = c.names[nounUser].count, c.names[nounRule].count
}

func (c *counter) report(last bool) {
	if c.progress != nil && (last || time.Since(c.reported) >= progressInterval) {
		c.progress(c.Summary)
		c.reported = time.Now()
	}
}

// writer writes frames.
type writer struct {
	counter
	out        *bufio.Writer
	sum        uint32
	bodies     writtenBodies
	correction int64 // see shiftRecord
}

// newWriter starts a backup. It writes nothing to w before its buffer is full.
func newWriter(w io.Writer, level int, began time.Time, progress func(Summary)) *writer {
	f := &writer{out: bufio.NewWriterSize(w, 64<<10)}
	f.Began = time.Unix(0, began.UnixNano())
	f.progress = progress
	_, _ = f.out.WriteString(magic) // the buffer has room for both
	_ = f.write(beginRecord(level, began))
	return f
}

func (f *writer) write(rec []byte) error {
	if f.correction != 0 {
		rec = shiftRecord(rec, f.correction)
	}
	rec = f.bodies.shorten(rec, f.Bytes)
	length := binary.BigEndian.AppendUint32(nil, uint32(len(rec)))
	f.sum = crc32.Update(crc32.Update(f.sum, castagnoli, length), castagnoli, rec)
	_, _ = f.out.Write(length) // an error is returned again by the last Write
	_, _ = f.out.Write(rec)
	if _, err := f.out.Write(binary.BigEndian.AppendUint32(nil, f.sum)); err != nil {
		return err
	}
	f.count(rec)
	return nil
}

// finish makes the backup valid.
func (f *writer) finish() error {
	if err := f.write([]byte{kindEnd}); err != nil {
		return err
	}
	return f.out.Flush()
}

// reader reads frames.
type reader struct {
	counter
	in    *bufio.Reader
	sum   uint32
	level uint64 // of the backup's format
}

// newReader reads the start of a backup.
func newReader(r io.Reader, progress func(Summary)) (*reader, error) {
	f := &reader{in: bufio.NewReaderSize(r, 64<<10)}
	f.progress = progress
	switch start, err := f.in.Peek(len(magic)); {
	case err != nil && !errors.Is(err, io.EOF):
		return nil, f.failed(err)
	case bytes.HasPrefix(start, []byte{0x1f, 0x8b}):
		return nil, fmt.Errorf("%w: it is compressed; unpack it with gunzip", ErrInvalid)
	case string(start) != magic:
		return nil, fmt.Errorf("%w: it does not start with %q", ErrInvalid, magic)
	}
	_, _ = f.in.Discard(len(magic)) // they are in the buffer
	rec, err := f.read()
	if err != nil {
		return nil, err
	}
	fields := codec.NewReader(rec[1:])
	switch f.level = fields.Uint(); {
	case rec[0] != kindBegin || fields.Err() != nil:
		return nil, f.invalid("its first record is missing")
	case f.level > release.FormatLevel:
		return nil, fmt.Errorf("%w: it has format level %d, and this version reads up to %d; use "+
			"the version that wrote it", ErrInvalid, f.level, release.FormatLevel)
	}
	f.Began = time.Unix(0, int64(fields.Uint()))
	f.count(rec)
	return f, nil
}

// read returns the next record, in memory of its own. The caller counts it.
func (f *reader) read() ([]byte, error) {
	var length, sum [4]byte
	if _, err := io.ReadFull(f.in, length[:]); err != nil {
		return nil, f.failed(err)
	}
	size := int(binary.BigEndian.Uint32(length[:]))
	if size <= 0 || size > maxRecord {
		return nil, f.invalid("it is damaged")
	}
	var rec []byte
	for len(rec) < size { // in steps, since the length may be damaged
		more := make([]byte, min(size, max(4*len(rec), 1<<20)))
		if _, err := io.ReadFull(f.in, more[copy(more, rec):]); err != nil {
			return nil, f.failed(err)
		}
		rec = more
	}
	if _, err := io.ReadFull(f.in, sum[:]); err != nil {
		return nil, f.failed(err)
	}
	f.sum = crc32.Update(crc32.Update(f.sum, castagnoli, length[:]), castagnoli, rec)
	if f.sum != binary.BigEndian.Uint32(sum[:]) {
		return nil, f.invalid("it is damaged")
	}
	return rec, nil
}

// checkEnd returns an error if anything follows the last record.
func (f *reader) checkEnd() error {
	switch _, err := f.in.ReadByte(); {
	case err == nil:
		return f.invalid("other data follows its end")
	case !errors.Is(err, io.EOF):
		return f.failed(err)
	}
	return nil
}

// failed converts an error of the stream.
func (f *reader) failed(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return f.invalid("it is cut off")
	}
	return fmt.Errorf("shoal: read the backup after byte %d: %w", f.Bytes, err)
}

func (f *reader) invalid(problem string) error {
	return fmt.Errorf("%w: %s, after byte %d; use another copy, or take the backup again",
		ErrInvalid, problem, f.Bytes)
}
