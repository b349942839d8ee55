package backup

import (
	"bytes"
	"errors"
	"io"
	"log/slog"
	"slices"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/release"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/tables"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/parsertest"
	"github.com/shoalmq/shoal/packets"
)

func sampleSession() *fsm.SessionCopy {
	return &fsm.SessionCopy{
		ClientID: "client", Expiry: 601, DisconnectedAt: 602, Last: 603, Received: []uint16{604},
		Creator: fsm.Creator{
			Known: true, Name: "user", Tenant: "tenant", Queue: fsm.QueueLimits{Messages: 605, Bytes: 606},
		},
		Subscriptions: []fsm.CopiedSubscription{{Subscription: packets.Subscription{
			TopicFilter: "a/#", QoS: 2, NoLocal: true, RetainAsPublished: true, RetainHandling: 1,
		}, IDs: []uint32{607}}},
		Entries: []core.Entry{{
			Msg: formattest.Message().WithoutOrigin(), Seq: 600, PacketID: 608, QoS: 1,
			State: core.Sent, Share: "$share/g/a", SubIDs: []uint32{609},
		}},
	}
}

// sampleRecords returns a record of each kind but the first and the last.
func sampleRecords() [][]byte {
	s := sampleSession()
	will := codec.AppendBytes(codec.AppendString(append(record.New(), 5, 1), "will"), []byte("gone"))
	will = record.AppendProperties(append(will, 0, 0), &packets.Properties{})
	return [][]byte{
		bans.Append([]byte{kindBan}, &bans.Ban{ClientID: "banned", Reason: "reason"}),
		retainedRecord(formattest.Message()),
		willRecord(engine.WillCopy{ClientID: "client", Encoded: will}),
		sessionRecord(s), subscriptionRecord(&s.Subscriptions[0]),
		entryRecord(kindEntry, s.Entries[0]), entryRecord(kindGroupEntry, s.Entries[0]),
	}
}

var sampleTime = time.Unix(0, 1<<60)

// sharingRecords returns a session whose entries have one large payload.
func sharingRecords() [][]byte {
	s := sampleSession()
	e := s.Entries[0]
	m := *s.Entries[0].Msg
	e.Msg = &m
	m.Payload = bytes.Repeat([]byte("b"), 256)
	second := e
	second.Seq = e.Seq + 1
	second.State = core.Queued
	second.PacketID = 0
	second.Share = ""
	return [][]byte{sessionRecord(s), entryRecord(kindEntry, e), entryRecord(kindEntry, second)}
}

func fileOf(t testing.TB, records ...[]byte) []byte {
	t.Helper()
	var file bytes.Buffer
	w := newWriter(&file, release.FormatLevel, sampleTime, nil)
	for _, rec := range records {
		require.NoError(t, w.write(rec))
	}
	require.NoError(t, w.finish())
	return file.Bytes()
}

func TestFormat(t *testing.T) {
	formattest.Full(t, &sampleSession().Subscriptions[0], "CopiedSubscription.RetainedPending",
		"CopiedSubscription.Cursor")
	formattest.Check(t, func(f *formattest.File) {
		pending := sampleSession().Subscriptions[0]
		pending.RetainedPending = true
		rec := f.Bytes("subscription with retained messages pending", subscriptionRecord(&pending))
		require.Equal(t, pending, readSubscription(codec.NewReader(rec[1:])))
		pending.Cursor = &core.Cursor{Position: 620, Data: []byte("data")}
		withCursor := f.Bytes("subscription with a cursor", subscriptionRecord(&pending))
		require.Equal(t, pending, readSubscription(codec.NewReader(withCursor[1:])))
		f.Bytes("request with cursors", cursorsRequest(&fsm.SessionCopy{
			ClientID: "client", Last: 621, Subscriptions: []fsm.CopiedSubscription{pending},
		}))

		kinds := []byte{kindBegin, kindEnd}
		for _, rec := range sampleRecords() {
			kinds = append(kinds, rec[0])
		}
		f.Kinds("kinds of records", "kindBegin", kinds)
		file := f.Bytes("backup", fileOf(t, sampleRecords()...))
		c := new(contents)
		read, err := c.read(bytes.NewReader(file), nil, func() error { return nil })
		require.NoError(t, err)
		require.Equal(t, Summary{
			sampleTime, 1, 1, 2, 1, 1, 1, 0, int64(len(file)), "", 0, 0, read.Names, "", "",
		}, read.Summary)
		require.Equal(t, sessionRecord(sampleSession()), sessionRecord(c.sessions[0].SessionCopy))
		require.Equal(t, sampleSession().Subscriptions, c.sessions[0].Subscriptions)

		file = f.Bytes("backup with a shared body", fileOf(t, sharingRecords()...))
		require.Equal(t, 1, bytes.Count(file, bytes.Repeat([]byte("b"), 256)))
		c = new(contents)
		_, err = c.read(bytes.NewReader(file), nil, func() error { return nil })
		require.NoError(t, err)
		c.sessions[0].inFlight = 2
		entries, err := new(Service).newQueues(c, bytes.NewReader(file), nil).readInFlight(c.sessions[0])
		require.NoError(t, err)
		require.Len(t, entries[1].Msg.Payload, 256)
		require.Same(t, entries[0].Msg, entries[1].Msg)
		stored := table.NewRecord("table/key", []byte("value"), 613)
		file = f.Bytes("backup with a table", fileOf(t, stored.Append([]byte{kindTable})))
		c = new(contents)
		_, err = c.read(bytes.NewReader(file), nil, func() error { return nil })
		require.NoError(t, err)
		require.Equal(t, []table.Record{stored}, c.records)
		timed := [][]byte{
			retainedRecord(formattest.Timed()),
			entryRecord(kindGroupEntry, core.Entry{Msg: formattest.Timed(), Share: "$share/g/a"}),
		}
		f.Bytes("backup with times", fileOf(t, timed...))
		f.Bytes("backup with its origin", fileOf(t, originRecord("a single broker")))
		f.Bytes("request for the rest", restRequest("client", 611, 612))

		f.Constants("kinds of requests", "askOpen")
		f.Bytes("request", codec.AppendString(newRequest(askSessions, 610), "client"))
		f.Bytes("request to pause", newRequest(askPause, 613))
		f.Bytes("request to resume", newRequest(askResume, 613))
		f.Bytes("request to append", appendRequest("client", sampleSession().Entries))
		p := page{more: true, elsewhere: []string{"moved"}, records: [][]byte{{kindEnd}}}
		formattest.Full(t, &p)
		decoded, err := decodePage(f.Bytes("page", p.encode()))
		require.NoError(t, err)
		require.Equal(t, p, decoded)
	})
}

func TestEveryCutAndEveryChangedBitIsNoticed(t *testing.T) {
	file := fileOf(t, sampleRecords()...)
	check := func(data []byte) error {
		_, err := Check(t.Context(), bytes.NewReader(data), nil)
		return err
	}
	require.NoError(t, check(file))
	require.ErrorContains(t, check(append(slices.Clone(file), '\n')), "follows its end")
	for i := range file {
		require.ErrorIs(t, check(file[:i]), ErrInvalid, "cut at %d", i)
		changed := slices.Clone(file)
		changed[i] ^= 1 << (i % 8)
		require.ErrorIs(t, check(changed), ErrInvalid, "byte %d", i)
	}
	first := len(magic) + frameCost + len(beginRecord(release.FormatLevel, sampleTime))
	ban := frameCost + len(sampleRecords()[0])
	require.ErrorIs(t, check(slices.Delete(slices.Clone(file), first, first+ban)), ErrInvalid)
}

func TestErrorsSayWhatIsWrong(t *testing.T) {
	var later bytes.Buffer
	w := newWriter(io.Discard, release.FormatLevel, sampleTime, nil)
	w.out.Reset(&later)
	w.sum = 0
	later.WriteString(magic)
	require.NoError(t, errors.Join(w.write([]byte{kindBegin, release.FormatLevel + 1}), w.finish()))
	records := sampleRecords()
	for want, data := range map[string][]byte{
		"has format level":    later.Bytes(),
		"gunzip":              {0x1f, 0x8b, 8},
		"does not start with": []byte(`{"error": "not authorized"}`),
		"is there twice":      fileOf(t, records[3], records[3]),
		"kind 8 is wrong":     fileOf(t, records[3], records[5], records[5]),
		"kind 7 is wrong":     fileOf(t, records[4]),
		"kind 10 is wrong":    fileOf(t, records[3], append([]byte{kindReference, kindEntry, 30}, records[5][1:]...)),
		"does not know it":    fileOf(t, []byte{99}),
	} {
		_, err := Check(t.Context(), bytes.NewReader(data), nil)
		require.ErrorIs(t, err, ErrInvalid)
		require.ErrorContains(t, err, want)
	}
	_, err := Check(t.Context(), iotest.ErrReader(io.ErrClosedPipe), nil)
	require.ErrorIs(t, err, io.ErrClosedPipe)
	require.NotErrorIs(t, err, ErrInvalid)
}

// FuzzRestore gives a broker records with correct checksums. What Check accepts must restore.
func FuzzRestore(f *testing.F) {
	for _, records := range [][][]byte{sampleRecords(), sharingRecords()} {
		var seed []byte
		for _, rec := range records {
			seed = codec.AppendBytes(seed, rec)
		}
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var records [][]byte
		for r := codec.NewReader(data); r.More(); {
			if rec := r.Bytes(); len(rec) > 0 {
				records = append(records, rec)
			}
		}
		file := fileOf(t, records...)
		if _, err := Check(t.Context(), bytes.NewReader(file), nil); err != nil {
			require.ErrorIs(t, err, ErrInvalid)
			return
		}
		b := engine.New(engine.Config{Logger: slog.New(slog.DiscardHandler)})
		s := New(b, tables.New(b, tables.DefaultLimit))
		require.NoError(t, b.Start(t.Context()))
		defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
		_, err := s.Restore(t.Context(), bytes.NewReader(file), new(RestoreOptions))
		require.NoError(t, err)
	})
}

// FuzzCheck gives the reader any bytes.
func FuzzCheck(f *testing.F) {
	f.Add(fileOf(f, sampleRecords()...))
	f.Add(fileOf(f, sharingRecords()...))
	limits := parsertest.Limits{Fixed: 4 << 20, PerByte: 100, Variants: 25}
	f.Fuzz(func(t *testing.T, file []byte) {
		limits.Check(t, file, func(file []byte) {
			if summary, err := Check(t.Context(), bytes.NewReader(file), nil); err != nil {
				require.ErrorIs(t, err, ErrInvalid)
			} else {
				require.EqualValues(t, len(file), summary.Bytes)
			}
		})
	})
}

func TestReferencesStayWithinTheWindow(t *testing.T) {
	longtest.Only(t, "it writes a quarter of a million entries")
	s := sampleSession()
	s.Last = 1 << 20
	records := [][]byte{sessionRecord(s)}
	e := core.Entry{QoS: 1}
	add := func(number uint64) {
		e.Seq++
		e.Msg = &core.Message{ID: core.ID{Origin: 9, Number: number}, TopicName: "t", Payload: make([]byte, 256)}
		records = append(records, entryRecord(kindEntry, e))
	}
	for number := range uint64(bodyWindow + 1) {
		add(number)
	}
	before := len(fileOf(t, records...))
	add(1) // the oldest one in the window
	add(0)
	file := fileOf(t, records...)
	require.InDelta(t, 256+70, len(file)-before, 40, "one reference, and one payload")
	_, err := Check(t.Context(), bytes.NewReader(file), nil)
	require.NoError(t, err)
}
