package node

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/broker/backpressure"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/broker/retain"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	formattest.Check(t, func(f *formattest.File) {
		f.Constants("results of a relay", "relayNoMember")
		formatOfSnapshot(t, f)
		formatOfRequests(t, f)
		formatOfAnswers(t, f)
		formatOfTakeover(t, f)
		formatOfStore(t, f)
		formatOfFullQueues(t, f)
	})
}

func formatOfFullQueues(t *testing.T, f *formattest.File) {
	t.Helper()
	full := []backpressure.FullQueue{
		{ClientID: "$shoal/bridge/b", Grant: access.Grant{Filter: "a/#"}, Room: backpressure.NoSpace},
		{ClientID: "$shoal/bridge/b", Grant: access.Grant{Filter: "b"}, Room: backpressure.NoSpace},
	}
	full[0].Room, full[1].Room = backpressure.OnlyReserve, backpressure.OnlyReserve
	full[1].NoLocal = "client"
	full[1].Restriction.Add("", "b", []access.Rule{{Filter: "+"}, {Allow: true}})
	read, err := backpressure.ReadReport(f.Bytes(fullRequest, backpressure.AppendReport(nil, full)))
	require.NoError(t, err)
	require.Equal(t, full, read)
}

func formatOfSnapshot(t *testing.T, f *formattest.File) {
	t.Helper()
	snapshot := func(n *clusterNode) []byte {
		write, err := n.machine().Snapshot()
		require.NoError(t, err)
		var b bytes.Buffer
		require.NoError(t, write(&b))
		return b.Bytes()
	}
	n, restored := newBareNode(t).n, newBareNode(t).n
	n.b.RetainedStore().Restore(formattest.Message())
	n.b.BanList().Put(bans.Ban{ClientID: "client", Until: time.Unix(0, 1<<62), Reason: "why"})
	n.Mirror().Advance(201)
	committed := f.Bytes("snapshot", snapshot(n))
	require.NoError(t, restored.machine().Restore(bytes.NewReader(committed)))
	require.Equal(t, committed, snapshot(restored))

	n.b.Tables().Restore(table.NewRecord("table/key", []byte("value"), 202))
	committed = f.Bytes("snapshot with a table", snapshot(n))
	require.NoError(t, restored.machine().Restore(bytes.NewReader(committed)))
	require.Equal(t, committed, snapshot(restored))

	var kinds []byte
	require.NoError(t, newBareNode(t).Restore(bytes.NewReader(committed),
		func(r *codec.Reader) error {
			kinds = append(kinds, r.Byte())
			return nil
		}))
	f.Kinds("kinds of snapshot records", "snapRetained", kinds)
}

// The packages forward and inproc have samples of the other two kinds of requests.
func formatOfRequests(t *testing.T, f *formattest.File) {
	t.Helper()
	check := func(name string, kind byte, send func(ctx context.Context, n *clusterNode)) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		n := newTestNode(t, "other").clusterNode
		sent := make(chan []byte, 1)
		n.State().Facts().Placements["client"] = &fsm.Placement{Owner: "other", FailoverIndex: 301}
		n.State().Facts().Store.MirrorWriter = "other"
		*n.State().Facts().MembershipIndex = 302
		n.useCluster(callHandler{
			n.Replicator(),
			func(_ context.Context, _ string, req []byte) ([]byte, error) {
				if req[1] == kind && ctx.Err() == nil {
					sent <- req
					cancel()
				}
				return nil, context.Canceled
			},
		})
		send(ctx, n)
		require.Len(t, sent, 1, name)
		f.Bytes("request, "+name, <-sent)
	}
	claimed := fsm.Claimed{Epoch: 303, Owner: "other"}
	check("offer", membership.CallOffer, func(ctx context.Context, n *clusterNode) {
		_, _ = n.askOwner(ctx, membership.CallOffer, "client", claimed, true)
	})
	check("fetch", membership.CallFetch, func(ctx context.Context, n *clusterNode) {
		_, _ = n.askOwner(ctx, membership.CallFetch, "client", claimed, false)
	})
	check("flush", membership.CallFlush, func(ctx context.Context, n *clusterNode) {
		_ = n.Forwarder.FlushPeers(ctx)
	})
	check("await mirror", membership.CallAwaitMirror, func(ctx context.Context, n *clusterNode) {
		_ = n.Mirror().AwaitWritten(ctx, "", 304)
	})
	check("group has", membership.CallGroupHas, func(ctx context.Context, n *clusterNode) {
		_, _ = n.askDelivered(ctx, "other", 305, formattest.Message(), "group")
	})
	check("sync", membership.CallSync, func(ctx context.Context, n *clusterNode) {
		request := codec.AppendUint(codec.AppendString(nil, "other"), 306)
		_, _ = n.Rounds().ServeSync(ctx, codec.NewReader(request))
	})
	check("failed sequences", membership.CallFailedSequences,
		func(ctx context.Context, n *clusterNode) {
			n.FailedSequences().Add(core.SequenceID{Origin: 307, Number: 308})
			_ = n.announceFailedSequences(ctx)
		})
	f.Bytes("request, store routed", membership.NewRequest(membership.CallStoreRouted))
	f.Bytes("request, relay", relayRequest(309, &relay{
		msg: formattest.Message(), group: "group", index: 310, possiblyDelivered: true, attempt: 311,
	}))
	f.Bytes("request, relay as the last resort", relayRequest(312, &relay{
		msg: formattest.Message(), group: "group", lastResort: true,
	}))
}

func formatOfAnswers(t *testing.T, f *formattest.File) {
	t.Helper()
	n := newTestNode(t, "other")
	check := func(name string, kind byte, body []byte) {
		answer, err := n.machine().Serve(t.Context(), "other",
			append(membership.NewRequest(kind), body...))
		require.NoError(t, err, name)
		f.Bytes("answer, "+name, answer)
	}
	check("sync", membership.CallSync, append(codec.AppendString(nil, "self"), 0))
	check("named state", membership.CallNamedState, codec.AppendString(nil, "name"))
	check("failed sequences", membership.CallFailedSequences, nil)
	n.State().Delivered.Agree("p", &core.Origin{PacketID: 1}, dedup.GroupOf("g"))
	check("group has", membership.CallGroupHas, []byte{0, 1, 'p', 1, 'g', 1, 0, 0, 0})
}

func formatOfTakeover(t *testing.T, f *formattest.File) {
	t.Helper()
	s := newTestNode(t, "other").subscriber("client", "filter")
	s.Queue().Resume(*formattest.Entry())
	s.Queue().ResumeReceived(401)
	offer, err := s.Place().EncodeOffer()
	require.NoError(t, err)
	s.Internals().RecordDuplicate(engine.MsgID{Origin: 402, Number: 403})
	whole, err := s.Internals().EncodeTransfer(404, 405)
	require.NoError(t, err)

	next := newTestNode(t, "other")
	moved, subs, err := next.BeginFetch("client", codec.NewReader(f.Bytes("answer, offer", offer)[2:]))
	require.NoError(t, err)
	require.Len(t, subs, 1)
	r := codec.NewReader(f.Bytes("answer, fetch", whole)[2:])
	require.Equal(t, uint64(404), r.Uint())
	require.NoError(t, next.FinishFetch(moved, r))
	require.Empty(t, r.Rest())
	require.Equal(t, formattest.Entry().Seq, moved.LastNumber())
}

func formatOfStore(t *testing.T, f *formattest.File) {
	t.Helper()
	op := retain.OpFor(formattest.Message())
	f.Op("retained message", op.Space, op.Key, op.Value)

	n := newBareNode(t)
	lock := fsm.LockFor("client", formattest.Entry())
	n.Facts().Placements["client"] = &fsm.Placement{Node: "self", Epoch: 501, Will: []byte("will")}
	f.Bytes("wills", n.n.Mirror().Wills("client"))
	n.Apply(1, "self", fsm.RestoreLockCommand(lock.Append(nil)))
	f.Bytes("delivery lock", n.n.Mirror().DeliveryLock(string(lock.Message[:])))
}
