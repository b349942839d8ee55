package fsm

import (
	"bufio"
	"bytes"
	"io"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
	"github.com/shoalmq/shoal/packets"
)

func TestFormat(t *testing.T) {
	formattest.Check(t, func(f *formattest.File) {
		f.Constants("parts of changes", "hasForget")
		f.Constants("flags of a creator", "isKnown")
		f.Constants("flag of a will", "flagBegun")
		f.Constants("what moves", "Whole")
		f.Constants("changes of the store", "StoreAsk")
		f.Constants("generation in an epoch", "generationShift")
		formatOfCommands(t, f)
		formatOfSnapshot(t, f)
		formatOfMark(t, f)
	})
}

func sampleCreator() Creator {
	return Creator{Known: true, Name: "name", Tenant: "tenant", Queue: QueueLimits{201, 202}}
}

// The maps of the samples have one key, because their order is not part of the format.
func sampleChanges() *Changes {
	return &Changes{
		ClientID: "client", Epoch: 301, Forget: true, Over: 302,
		Meta:          &Meta{Expiry: 303, DisconnectedAt: 304, Creator: sampleCreator()},
		Subscriptions: map[string][]byte{"filter": []byte("subscription")},
		Entries:       sampleEntries(), Sent: 305, Odd: []Odd{{Seq: 306, PacketID: 307}},
		Released: []uint64{308, 508}, Ended: []uint64{309, 609},
		Received: map[uint16]Identifier{310: {Taken: true, Time: 311}},
	}
}

// sampleEntries returns two entries with the same message, which is encoded once.
func sampleEntries() []session.Entry {
	e := formattest.Entry()
	return []session.Entry{*e, {Msg: e.Msg, Seq: 2000, QoS: 2}}
}

func formatOfCommands(t *testing.T, f *formattest.File) {
	t.Helper()
	var kinds []byte
	check := func(name string, cmd []byte) []byte {
		kinds = append(kinds, cmd[1])
		committed := f.Bytes("command, "+name, cmd)
		err, _ := newScenario().state.Apply(1, "node", committed).(error)
		require.NotErrorIs(t, err, codec.ErrMalformed, name)
		return committed
	}
	members := Members{401, 402, 403, 426}
	follows := uint64(404)
	changes := sampleChanges()
	claim := Claim{"client", []byte("will"), true, sampleCreator(), &follows}
	move := Move{
		ClientID: "client", Claimed: Claimed{405, "owner"}, What: Discarded, Expiry: 406,
		FailoverIndex: 407, From: 408, Tail: sampleEntries(),
	}
	received := changes.Received[310]
	for _, sample := range []any{&members, &claim, &move, &received} {
		formattest.Full(t, sample, "Creator.Guest")
	}
	for name, by := range map[string]Creator{
		"a guest": {Known: true, Guest: true, Name: "name"}, "a certificate": {Name: "name"},
	} {
		committed := f.Bytes("creator, "+name, by.Append(nil))
		require.Equal(t, by, ReadCreator(codec.NewReader(committed)))
		require.Equal(t, by, ReadLastCreator(codec.NewReader(committed)))
	}
	formattest.Full(t, changes, "Creator.Guest", "Changes.Keep", // it excludes Over
		"Changes.LastBroadcast") // see formatOfBroadcasts
	var keeping Encoder
	keeping.Add(&Changes{ClientID: "client", Forget: true, Keep: Range{312, 313}})
	kept := decoder{r: codec.NewReader(check("changes that keep entries", keeping.Take())[2:])}
	require.True(t, kept.next())
	require.Equal(t, Changes{ClientID: "client", Forget: true, Keep: Range{312, 313}}, kept.changes)
	check("routes", AppendRoute(RoutesCommand(409), "filter", members))
	shared := AppendRoute(RoutesCommandWithPeriods(427), "$share/group/filter", members)
	check("routes with periods", AppendRoute(shared, "filter", members))
	check("announced", AnnouncedCommand(425))
	check("claim", claim.Command())
	check("claim that begins a session", claim.BeginCommand())
	check("claim, plain", (&Claim{ClientID: "client"}).Command())
	check("withdrawal", Withdrawal{"client", 423, 424}.Command())
	check("move", move.Command())
	check("release", ReleaseCommand("client", 410))
	check("will done", WillDoneCommand("client", 411))
	check("begin will", BeginWillCommand("client", 412))
	check("accept", AcceptCommand("client", 413))
	check("sessions", codec.AppendString(SessionsCommand(), "client"))
	check("store", StoreCommand(StoreTakeMirror, 414))
	check("wills", WillsCommand(sampleState(t).Wills("client")))
	check("no changes", NoChangesCommand())
	check("add broadcast", AddBroadcastCommand(fullBroadcast(t)))
	check("remove broadcasts", RemoveBroadcastsCommand(428, []*fanout.Broadcast{fullBroadcast(t)}))

	// The packages node, bans and table have samples of what follows the kind of these.
	f.Bytes("command, retain", RetainCommand())
	f.Bytes("command, ban", BanCommand())
	f.Bytes("command, table", TableCommand())
	kinds = append(kinds, RetainCommand()[1], BanCommand()[1], TableCommand()[1])

	for name, e := range map[string]*Encoder{"changes": {}, "after a move": EncoderAfterMove()} {
		e.Add(changes)
		d := decoder{r: codec.NewReader(check(name, e.Take())[2:])}
		require.True(t, d.next())
		require.Equal(t, *changes, d.changes)
	}

	locks := []DeliveryLock{LockFor("client", formattest.Entry())}
	check("acquire locks",
		AcquireLocksCommand("client", &Placement{MovedEpoch: 415, FailoverIndex: 416}, locks))
	check("release locks", ReleaseLocksCommand(locks))
	check("restore lock", RestoreLockCommand(locks[0].Append(nil)))

	qos2 := formattest.Entry()
	qos2.QoS = 2
	qos2.Fresh = false
	records := [][]byte{
		RecordDelivered("client", 417, 418, formattest.Entry()),
		RecordDelivered("client", 419, 420, qos2), RecordReleased("client", 421, 422),
		{recordOwner},
	}
	check("dedup records", append(DedupRecordsCommand(), bytes.Join(records, nil)...))
	f.Kinds("kinds of dedup records", "recordDelivered", firstBytes(records))
	f.Kinds("kinds of commands", "kindRoutes", kinds)
}

func firstBytes(records [][]byte) (kinds []byte) {
	for _, b := range records {
		kinds = append(kinds, b[0])
	}
	return kinds
}

func sampleState(t *testing.T) *State {
	t.Helper()
	s := newScenario().state
	s.epoch, s.membershipIndex = 501, 502
	s.applied.Store(503)
	s.SetRoute("node", "$share/group/filter", Members{504, 505, 506, 0})
	s.placements["client"] = &Placement{
		Node: "node", Owner: "owner", Creator: sampleCreator(), Epoch: 507, Will: []byte("will"),
		Successor: "successor", MovedEpoch: 508, FailoverIndex: 509,
		EarlierFailovers: []uint64{510, 511}, Due: []DueWill{
			{Epoch: 512, Node: "first", Will: []byte("due"), FailedOver: true, Waits: true},
			{Epoch: 513, Node: "second", Will: []byte("waits"), Waits: true},
		},
	}
	failure := Failure{Successors: []string{"a", "b"}, Index: 514, Back: 515}
	member := Member{Since: 516, Reference: "reference", FailedOver: 517}
	lock := LockFor("client", formattest.Entry())
	held := heldLock{round: 518}
	held.holder = lock.Holder
	s.failures["failed"] = []Failure{failure}
	s.members["member"] = member
	s.locks = lockTable{map[Digest]heldLock{lock.Message: held}, 519}
	s.store = Store{SharedStore, "restorer", true, "writer", 520, 534, 535, 0}
	s.sessions["client"] = &Session{
		Expiry: 521, creator: new(sampleCreator()), DisconnectedAt: 522, Entries: sampleEntries(),
		Subscriptions: SubscriptionsOf(map[string][]byte{"filter": []byte("subscription")}), Top: 2523,
		MaybeSentUpTo: 524, claimed: 525, Recorded: 526, Received: map[uint16]struct{}{527: {}},
	}
	s.Delivered.Agree("publisher", &session.Origin{Will: 528, At: 529},
		dedup.Recipient{Kind: dedup.Session, Name: "client", Seq: 530})
	s.Delivered.End("ended", dedup.Key{PacketID: 531, Will: 532}, 533)
	for _, sample := range []any{s.placement("client"), &failure, &member, &s.store, &held} {
		formattest.Full(t, sample, "Creator.Guest", "Store.Mark") // see formatOfMark
	}
	formattest.Full(t, s.session("client"), "Session.version", "Session.ended", "Session.Epoch",
		"Creator.Guest",                      // see formatOfCommands
		"Subscriptions.set",                  // in place of Subscriptions.packed
		"Session.served", "Session.servedAt", // they only matter until the node restarts
		"Session.LastBroadcast", // see formatOfBroadcasts
		"Session.spooled")       // see formatOfSpooled
	return s
}

func formatOfSnapshot(t *testing.T, f *formattest.File) {
	t.Helper()
	var written, again bytes.Buffer
	require.NoError(t, sampleState(t).Snapshot(slices.Values([][]byte{[]byte("other")}))(&written))
	committed := f.Bytes("snapshot", written.Bytes())

	formatOfRanks(t, f)
	var others [][]byte
	f.Kinds("kinds of snapshot records", "snapRoute",
		slices.Concat(kindsOfRecords(t, written.Bytes()), formatOfSpooled(t, f),
			formatOfInheritance(t, f), formatOfBroadcasts(t, f)))

	restored := newScenario().state
	require.NoError(t, restored.Restore(bytes.NewReader(committed), func(r *codec.Reader) error {
		others = append(others, r.Rest())
		return nil
	}))
	require.NoError(t, restored.Snapshot(slices.Values(others))(&again))
	require.Equal(t, committed, again.Bytes())
}

// formatOfMark has the record of a snapshot for a Store with a mark.
func formatOfMark(t *testing.T, f *formattest.File) {
	t.Helper()
	store := Store{Sessions: SharedStore, Mark: 536}
	require.Equal(t, store, readStore(codec.NewReader(f.Bytes("store with a mark", store.append(nil)))))
}

// formatOfRanks has a snapshot with the routes of a sticky group.
func formatOfRanks(t *testing.T, f *formattest.File) {
	t.Helper()
	s := newScenario().state
	s.setRoute("node", "$share/group/filter", Members{601, 602, 603, 604}, 605)
	var written bytes.Buffer
	require.NoError(t, s.Snapshot(nil)(&written))
	committed := f.Bytes("snapshot with a sticky group", written.Bytes())
	restored := newScenario().state
	require.NoError(t, restored.Restore(bytes.NewReader(committed), nil))
	require.Equal(t, s.groups, restored.groups)
}

func kindsOfRecords(t *testing.T, snapshot []byte) []byte {
	t.Helper()
	var records [][]byte
	for in := newStreamReader(bytes.NewReader(snapshot)); ; {
		b, err := in.next()
		if err != nil {
			require.ErrorIs(t, err, io.EOF)
			return firstBytes(records[1:])
		}
		records = append(records, bytes.Clone(b))
	}
}

// formatOfInheritance checks a snapshot with inherited routes, and returns its kinds of records.
func formatOfInheritance(t *testing.T, f *formattest.File) []byte {
	t.Helper()
	s := newScenario().state
	s.SetRoute("failed", "filter", Members{All: 1})
	s.bequeathRoutes(&FailoverPlan{
		Failed: "failed", deferred: true, Routes: map[string]map[string]int{"a": nil, "b": nil},
	})
	var written, again bytes.Buffer
	require.NoError(t, s.Snapshot(nil)(&written))
	committed := f.Bytes("snapshot with inherited routes", written.Bytes())
	require.NoError(t, s.Restore(bytes.NewReader(committed), nil))
	require.NoError(t, s.Snapshot(nil)(&again))
	require.Equal(t, committed, again.Bytes())
	return kindsOfRecords(t, committed)
}

func fullBroadcast(t *testing.T) *fanout.Broadcast {
	t.Helper()
	b := &fanout.Broadcast{
		Key: fanout.Key{FailedAt: 701, Number: 702}, Msg: formattest.Entry().Msg, Index: 703,
		ReroutedAt: 704, SentAt: 705, FirstBatch: 706, Except: []string{"a", "b"},
		Repeats: session.ID{Origin: 707, Number: 708},
	}
	formattest.Full(t, b, "Broadcast.RightsEpoch", "Message.Retained", "Message.arrived",
		"Message.User")
	return b
}

// formatOfBroadcasts checks changes and a snapshot with a broadcast, and returns the kinds of records
// in that snapshot, and in one of level 8.
func formatOfBroadcasts(t *testing.T, f *formattest.File) []byte {
	t.Helper()
	s := newScenario().state
	b := fullBroadcast(t)
	s.Apply(1, "node", codec.AppendString(SessionsCommand(), "client"))
	require.Nil(t, s.Apply(2, "node", AddBroadcastCommand(b)))
	e := Encoder{IsListed: func(*session.Message) bool { return true }}
	e.Add(&Changes{
		ClientID: "client", Epoch: 1, Meta: &Meta{Expiry: 709, DisconnectedAt: 710},
		Entries: []session.Entry{{Msg: b.Msg, Seq: 711, QoS: 1}}, LastBroadcast: packets.Some[uint64](712),
	})
	require.Nil(t, s.Apply(3, "node", f.Bytes("command, changes with a position", e.Take())))
	committed := f.Bytes("snapshot with a list of broadcasts", snapshotBytes(t, s).Bytes())
	require.NoError(t, s.Restore(bytes.NewReader(committed), nil))
	require.Equal(t, committed, snapshotBytes(t, s).Bytes())
	list, _ := s.Broadcasts("node")
	require.Equal(t, []*fanout.Broadcast{b}, list)
	return append(kindsOfRecords(t, committed),
		kindsOfRecords(t, level8Sample(t, "snapshot with broadcasts"))...)
}

// idleSpool is a Spool that nothing is read from.
type idleSpool struct{ Spool }

func (idleSpool) Relieve() {}

// formatOfSpooled checks a snapshot that names a run, and its expansion. It returns their kinds of
// records.
func formatOfSpooled(t *testing.T, f *formattest.File) []byte {
	t.Helper()
	s := newScenario().state
	e := formattest.Entry()
	s.UseSpool(idleSpool{}, 601)
	s.sessions["client"] = &Session{spooled: &spooled{
		runs: []Run{{602, Range{603, 604}}}, lockable: 605, streamed: int64(streamedSize(e)),
		newest: [2]uint64{606, 607}, sums: session.Paged{
			From: 608, Through: 609, Size: session.Size{Len: 610, Bytes: 611}, FirstExpiry: 612,
			ArrivedAt: 613, Groups: map[string]session.Size{"group": {Len: 614, Bytes: 615}},
		},
	}}
	sp := s.session("client").spooled
	formattest.Full(t, &sp.sums, "Paged.Listed") // package record has that one
	formattest.Full(t, sp, "spooled.open", "spooled.period")
	var local, whole, again bytes.Buffer
	require.NoError(t, s.Snapshot(nil)(&local))
	committed := f.Bytes("snapshot with a run", local.Bytes())
	require.NoError(t, s.Restore(bytes.NewReader(committed), nil))
	require.NoError(t, s.Snapshot(nil)(&again))
	require.Equal(t, committed, again.Bytes())

	growth, write := ExpandSnapshot(bufio.NewReader(&again), func(_ Run, fn func(session.Entry) bool) error {
		fn(*e)
		return nil
	})
	require.NoError(t, write(&whole))
	require.EqualValues(t, whole.Len()-local.Len(), growth)
	require.NoError(t, s.Restore(bytes.NewReader(f.Bytes("expanded snapshot", whole.Bytes())), nil))
	require.Equal(t, []session.Entry{*e}, s.session("client").Entries)
	return append(kindsOfRecords(t, local.Bytes()), kindsOfRecords(t, whole.Bytes())...)
}
