package raftlog

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/cluster/internal/transport"
	"github.com/shoalmq/shoal/cluster/internal/wal"
	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	node := shoal.Node{Name: "name", Incarnation: 201}
	synctest.Test(t, func(t *testing.T) { // requests contain the time
		formattest.Check(t, func(f *formattest.File) {
			f.Text("attribute", AttributeLevels)
			formatOfEntries(t, f, node)
			formatOfSnapshot(t, f, node)
			formatOfControl(t, f, node)
			formatOfRequests(t, f, node)
		})
	})
}

func formatOfEntries(t *testing.T, f *formattest.File, node shoal.Node) {
	t.Helper()
	var kinds []byte
	check := func(name string, entry []byte) (body []byte) {
		kinds = append(kinds, entry[1])
		return f.Bytes("entry, "+name, entry)[2:]
	}
	head := batchHead{node: "name", incarnation: 202, first: 203, count: 1, stable: true, level: 1}
	down := nodeDown{name: "name", incarnation: 204, successor: "successor", left: true}
	formattest.Full(t, &head)
	formattest.Full(t, &down)
	check("stable batch", codec.AppendBytes(appendBatchHead(nil, head), []byte("command")))
	head.stable = false
	head.level = 0
	readHead, _, err := readBatchHead(
		check("batch", codec.AppendBytes(appendBatchHead(nil, head), []byte("command"))))
	require.NoError(t, err)
	require.Equal(t, head, readHead)
	readNode, err := decodeNodeUp(check("node up", encodeNodeUp(node)))
	require.NoError(t, err)
	require.Equal(t, node, readNode)
	readDown, err := decodeNodeDown(check("node down", encodeNodeDown(down)))
	require.NoError(t, err)
	require.Equal(t, down, readDown)
	check("level", encodeLevel(205))
	f.Kinds("kinds of entries", "kindBatch", kinds)
}

func formatOfSnapshot(t *testing.T, f *formattest.File, node shoal.Node) {
	t.Helper()
	h := snapshotHead{
		applied: 301, level: 130, up: map[string]*member{"name": {node, 302, 303}},
		last: map[string]uint64{"name": 304}, newest: map[string]int{"name": 131},
	}
	formattest.Full(t, &h)
	state := fsm{lastApplied: h.applied, level: h.level, up: h.up, last: h.last, newest: h.newest}
	s := snapshot{head: state.appendHead(nil), write: func(w io.Writer) error {
		_, err := io.WriteString(w, "state")
		return err
	}}
	var b bytes.Buffer
	require.NoError(t, s.writeTo(&b))
	read, err := readHead(bufio.NewReader(bytes.NewReader(f.Bytes("snapshot", b.Bytes()))))
	require.NoError(t, err)
	require.Equal(t, h, read)
}

func formatOfControl(t *testing.T, f *formattest.File, node shoal.Node) {
	t.Helper()
	f.Constants("kinds of control requests", "opPropose")
	f.Constants("states of a node", "stateFresh")
	sample := reading{at: 1 << 62, age: 402 * time.Second, synced: true}
	formattest.Full(t, &sample)
	read, err := readReading(f.Bytes("reading of a clock", appendReading(nil, sample)))
	require.NoError(t, err)
	require.Equal(t, sample, read)

	l := new(Log)
	l.cfg.Self = node
	l.cfg.Join = "join"
	l.ownIncarnation.Store(node.Incarnation)
	described, join, err := Describe(t.Context(),
		func(ctx context.Context, request []byte) ([]byte, error) {
			answer, err := l.Control(ctx, "other", f.Bytes("request, describe", request))
			return f.Bytes("answer, describe", answer), err
		})
	require.NoError(t, err)
	require.Equal(t, []any{node, "join"}, []any{described, join})
}

// refusingPeers keep the first request, and end the context of its sender.
type refusingPeers struct {
	Peers
	request []byte
	cancel  context.CancelFunc
}

func (p *refusingPeers) Control(_ context.Context, _ string, request []byte) ([]byte, error) {
	if p.request == nil {
		p.request = request
	}
	p.cancel()
	return nil, context.Canceled
}

// idleFollower returns a raft that knows the name of a leader and has no other members.
func idleFollower(t *testing.T) *raft.Raft {
	t.Helper()
	cfg, store := raft.DefaultConfig(), raft.NewInmemStore()
	cfg.LocalID = "name"
	cfg.LogOutput = io.Discard
	addr, own := raft.NewInmemTransport("name")
	_, leader := raft.NewInmemTransport("leader")
	leader.Connect(addr, own)
	r, err := raft.NewRaft(cfg, new(raft.MockFSM), store, store, raft.NewInmemSnapshotStore(), own)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, r.Shutdown().Error()) })
	require.NoError(t, leader.AppendEntries("name", addr, &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{
			ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("leader"), Addr: []byte("leader"),
		},
		Term: 1,
	}, new(raft.AppendEntriesResponse)))
	return r
}

func formatOfRequests(t *testing.T, f *formattest.File, node shoal.Node) {
	t.Helper()
	peers := new(refusingPeers)
	up := clock.NewUptime(nil)
	l := &Log{
		raft: idleFollower(t), uptime: up, clock: newClock(time.Unix(0, 1<<62), up), stores: new(wal.Stores),
		addresses: transport.NewAddressBook(1),
		identity:  transport.NewIdentity(raft.NewInmemStore(), func() bool { return true }),
	}
	l.fsm, _ = newTestFSM()
	l.fsm.watch.applied.Store(501)
	l.cfg.Self = node
	l.cfg.Peers = peers
	l.cfg.ExpectNodes = 502
	l.cfg.Logger = l.fsm.log
	l.cfg.LeaseDuration = time.Second
	l.ownIncarnation.Store(node.Incarnation)
	l.clock.synced.Store(true)
	other := member{node: shoal.Node{Name: "other", Incarnation: 503}}
	l.fsm.up["other"] = &other
	check := func(name string, send func(ctx context.Context)) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		peers.request = nil
		peers.cancel = cancel
		send(ctx)
		f.Bytes("request, "+name, peers.request)
	}
	check("propose", func(ctx context.Context) { _ = l.submit(ctx, []byte("entry")) })
	check("node up", l.stayUp)
	check("leave", func(ctx context.Context) { _ = l.leaveOnce(ctx, true) })
	check("renew", func(ctx context.Context) { _ = l.renewOnce(ctx, 504) })
	check("applied", func(ctx context.Context) { l.leaderKnows(ctx, other, 505) })
	check("reached", func(ctx context.Context) { l.awaitNode(ctx, other, 506) })
	check("state", func(ctx context.Context) { _, _ = l.stateOf(ctx, "other") })
	check("promise", func(ctx context.Context) {
		_ = l.createClusterWith(ctx, []string{"name", "other"})
		copy(peers.request[2:], "identity") // in place of eight random bytes
	})
	check("remove", func(ctx context.Context) { _, _ = l.askLeaderToRemove(ctx, nil, "other") })
	check("time", func(ctx context.Context) { _, _ = l.askTime(ctx, "other") })
	l.leaving.Store(true)
	f.Bytes("answer, state", l.serveState())
}
