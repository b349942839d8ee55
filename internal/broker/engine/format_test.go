package engine

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/broker/reroute"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fanout"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
	"github.com/shoalmq/shoal/packets"
)

// Package node has samples of the answers in a takeover.
func TestFormat(t *testing.T) {
	formattest.Check(t, func(f *formattest.File) {
		f.Constants("answers in a takeover", "AnswerNoSession")
		f.Bytes("durabilities", []byte{
			byte(ack.DurabilityDefault), byte(ack.DurabilityMemory), byte(ack.DurabilityQuorum),
			byte(ack.DurabilityFsync),
		})
		f.Text("requests about space", surveyRequest+", "+shortenRequest)
		long := limits.BacklogQueue{ClientID: "client", Bytes: 1001, OfflineFor: 1002}
		survey := limits.BacklogSurvey{Long: []limits.BacklogQueue{long}, Bytes: 1003, TakenBack: 1004}
		read, err := readSurvey(f.Bytes("long queues", appendSurvey(nil, survey)), "")
		require.NoError(t, err)
		require.Equal(t, survey, read)
		f.Bytes("expiry of a declared subscription", codec.AppendUint(nil, DeclaredExpiry))
		formatOfSession(t, f)
		formatOfWill(t, f)
		formatOfForwarded(t, f)
		inRealm := access.Principal{Name: "ann", Realm: &access.Realm{Name: "staff"}}
		f.Bytes("name of a principal with a realm", []byte(inRealm.StoredName()))
	})
}

// firstOp is a store that reports the first operation of each commit.
type firstOp struct {
	kv.Storage
	ops chan kv.Op
}

func (s firstOp) Commit(_ context.Context, ops []kv.Op) error {
	s.ops <- kv.Op{Space: ops[0].Space, Key: bytes.Clone(ops[0].Key), Value: bytes.Clone(ops[0].Value)}
	return nil
}

// localMetaOp returns the record of a session in the store of a single broker.
func localMetaOp(ctx context.Context, s *Session) kv.Op {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	store := firstOp{ops: make(chan kv.Op, 1)}
	w := kv.NewWriter(store, s.b.log)
	running.Go(func() { w.Run(ctx) })
	(&localStore{log: w}).Meta(s)
	_ = w.Flush(ctx)
	return <-store.ops
}

func formatOfSession(t *testing.T, f *formattest.File) {
	t.Helper()
	f.Constants("flags of a subscription", "../../store/sessionkv/subNoLocal")
	b := New(Config{})
	loader := sessionkv.NewLoader()
	load := func(name string, op kv.Op) []byte {
		committed := f.Op(name, op.Space, op.Key, op.Value)
		require.NoError(t, loader.Read(op.Key, committed), name)
		return committed
	}
	s := b.newSession("client")
	e := formattest.Entry()
	s.expiry = 201
	s.disconnectedAt = time.Unix(202, 0).UnixNano()
	s.place = &Place{s: s, epoch: 203}
	s.creator.set(fsm.Creator{
		Known: true, Name: "name", Tenant: "tenant",
		Queue: fsm.QueueLimits{Messages: 204, Bytes: 205},
	})
	op := localMetaOp(t.Context(), s)
	f.Op("session of a single broker", op.Space, op.Key, op.Value)
	load("session in a shared store", s.place.MetaOp())
	stored := load("position among the broadcasts", sessionkv.PositionOp(sessionkv.Space("client"), 224))
	require.EqualValues(t, 224, codec.NewReader(stored[1:]).Uint())
	// Package fsm has a sample of the value.
	op = broadcastOp(&fanout.Broadcast{Key: fanout.Key{Number: 225}})
	f.Text("key of a broadcast", op.Space+" "+string(op.Key))
	load("state of an entry", sessionkv.StateOp("client", e))
	load("entry", sessionkv.EntryOp("client", e))
	require.Equal(t, *e, loader.Session.Entries[0])
	require.Equal(t, s.creator.get(), loader.Session.Creator())
	require.Equal(t, []any{s.expiry, int64(202), s.place.epoch},
		[]any{loader.Session.Expiry, loader.Session.DisconnectedAt, loader.Session.Epoch})
	backlog := fsm.Backlog{LastPaged: 211, InDoubt: 212, Newer: 213, Older: 214, Since: 215}
	paged := &core.Paged{From: 216, Through: 217, Size: core.Size{Len: 2, Bytes: 218}}
	load("backlog in a shared store", sessionkv.BacklogOp("client", &backlog, paged))
	var in FailoverSession
	loader.GiveBacklog(&in)
	require.Equal(t, []any{backlog, paged}, []any{in.Backlog, in.Paged})
	backlog.GroupInDoubt = 219
	formattest.Full(t, &backlog)
	load("backlog of a group in a shared store", sessionkv.BacklogOp("client", &backlog, paged))
	loader.GiveBacklog(&in)
	require.Equal(t, backlog, in.Backlog)
	received := sessionkv.ReceivedOp("client", 206, true)
	f.Text("received identifier", received.Space+" "+string(received.Key)+" "+string(received.Value))

	sub := &Subscription{
		filter: "filter", qos: 1, noLocal: true, retainAsPublished: true, retainHandling: 2,
		subscriptionExtras: &subscriptionExtras{identifiers: []uint32{207, 208}},
		watermarks:         &dedup.Watermarks{{Origin: 209, Number: 210}},
	}
	formattest.Full(t, sub, "Subscription.s", "Subscription.local", "Subscription.shared",
		"subscriptionExtras.place", "subscriptionExtras.position", "subscriptionExtras.groupFilter",
		"Subscription.ended", "Subscription.retainedDedup",
		"Subscription.ownRetained", "Subscription.retainedPending")
	position := &core.Cursor{Position: 220, Data: []byte("data")}
	position.Add(core.CursorSent{Seq: 221, Next: 222, Until: 223, IsNotice: true})
	reader := newSubscription("$stream/name/#", 1, nil)
	reader.retainHandling = 1
	reader.setCursor(position)
	for name, sub := range map[string]*Subscription{
		"subscription, with a cursor": reader,
		"subscription":                sub, "subscription, no local": {filter: "f", noLocal: true},
		"subscription, retained pending": {filter: "f", retainedPending: true},
	} {
		read, err := b.readSubscription("", codec.NewReader(load(name, SubscriptionOp("client", sub))[1:]))
		require.NoError(t, err)
		require.Equal(t, sub, read)
	}

	guarded := New(Config{Access: access.Funcs{Authorize: func(context.Context, access.Request) error { return nil }}})
	suspended := &Subscription{filter: "f", s: &Session{b: guarded}}
	suspended.s.restrictions = suspended.s.restrictions.With("f", access.Suspension)
	r := codec.NewReader(load("subscription, suspended", SubscriptionOp("client", suspended))[1:])
	_, err := b.readSubscription("", r)
	require.NoError(t, err)
	require.True(t, guarded.readSuspension(r).IsSuspension())
}

func formatOfWill(t *testing.T, f *formattest.File) {
	t.Helper()
	w := &Will{
		client: ClientInfo{ClientID: "client", Principal: &access.Principal{Name: "user"}},
		delay:  301 * time.Second, stored: 302, message: Message{
			TopicName: "topic", Payload: []byte("payload"), QoS: 2, Retain: true,
			Properties: *formattest.Properties(),
		},
	}
	w.message.Properties.MessageExpiryInterval = packets.Some[uint32](303)
	formattest.Full(t, &w.message, "Message.Publisher", "Message.Durability",
		"Message.needsSubscriber", "Message.isOwn", "Message.OnBehalfOf", "Message.User")
	op := w.op(304)
	f.Op("will of a single broker", op.Space, op.Key, op.Value)
	read, err := New(Config{}).RestoreWill("", 0, f.Bytes("will", EncodeWill(w, NeverExpires)), 0)
	require.NoError(t, err)
	require.Equal(t, []any{w.message, w.delay, "user"}, []any{read.message, read.delay, read.client.Principal.Name})
	w.message.User = "user"
	read, err = New(Config{}).RestoreWill("", 0, f.Bytes("will of a user", EncodeWill(w, 1)), 0)
	require.NoError(t, err)
	require.Equal(t, w.message, read.message)
}

func formatOfForwarded(t *testing.T, f *formattest.File) {
	t.Helper()
	f.Constants("flags of a forwarded message", "forwardProperties")
	m := formattest.Message()
	check := func(name string, r *Routed, groups ...string) *Forwarded {
		committed := f.Bytes(name, AppendForward(nil, r, groups))
		var read Forwarded
		var again Routed
		read.Read(codec.NewReader(committed), 0)
		again.BeginForwarded(&read, 0, 0)
		again.sequenceFailed = read.SequenceFailed()
		require.Equal(t, committed, AppendForward(nil, &again, read.Groups), name)
		return &read
	}
	formattest.Full(t, check("forwarded message", &Routed{
		packet: &packets.Publish{
			TopicName: m.TopicName, Payload: m.Payload, QoS: 2, Retain: true,
			Properties: *m.Properties,
		},
		publisher: m.Publisher, id: m.ID, expires: m.Expires, origin: m.Origin,
		sequence: core.SequenceID{Number: 401}, durability: ack.DurabilityFsync, possiblyDelivered: true,
		target:     reroute.Target{FailoverIndex: 402, SentAt: 403, FirstBatch: 404, SeenBy: []string{"a", "b"}},
		groupsOnly: true, fromEnded: true, sequenceFailed: true,
		arrived: formattest.Timed().ArrivedAt(),
	}, "g1", "g2"), "Forwarded.shortened", "Forwarded.user")
	plain := &packets.Publish{TopicName: "topic"}
	check("forwarded message, shortened expiry", &Routed{packet: plain, expires: 405, shortened: 406})
	check("forwarded message, with a user", &Routed{packet: plain, user: "user"})
	check("forwarded message, groups only", &Routed{packet: plain, groupsOnly: true})
	check("forwarded message, from an ended session", &Routed{packet: plain, fromEnded: true})
	check("forwarded message, possibly delivered", &Routed{packet: plain, possiblyDelivered: true})
}
