package node

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/ack"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/engine"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/kv"
	"github.com/shoalmq/shoal/internal/outbox"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// A lost node had stored a QoS 2 message, but the replicated log has no note of it. The heir must
// propose the note before the client can complete the message: the sender of the message may have
// no answer yet, and would send it to the next heir if this one is lost too.
func TestHeirNotesWhatTheLostNodeHadNot(t *testing.T) {
	for name, origin := range map[string]*core.Origin{
		"publisher's session lasts":    {PacketID: 7, At: 3},
		"publisher's session is clean": nil,
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t, "x")
			log := kv.NewFencedWriter(new(heldStore), n.b.Internals().Log, nil, nil)
			var noted []byte
			*log.Internals().ProposeDedup = func(notes [][]byte, _ *ack.Pending) {
				noted = append(noted, bytes.Join(notes, nil)...)
			}
			shareLog(n.clusterNode, log)
			msg := &core.Message{
				ID: engine.MsgID{Origin: 4, Number: 1}, Publisher: "p", TopicName: "t", QoS: 2,
				Origin: origin,
			}
			// The client had disconnected before the message came.
			kept := &fsm.Session{Expiry: 60, DisconnectedAt: time.Now().Unix()}
			kept.Add(core.Entry{Seq: 1, QoS: 2, Msg: msg, Fresh: origin != nil})
			o := fsm.Placement{Node: "", Owner: "self", Epoch: 3, MovedEpoch: 3, FailoverIndex: 9}
			n.State().Facts().Placements["m"] = &o
			in := &engine.FailoverSession{ClientID: "m", Placement: o, Stored: &fsm.Session{}}
			applyLoaded(in, kept)
			m := n.RestoreSession(in)
			m.FinishRestore()
			n.connect(m)
			m.Internals().Mu.Lock()
			defer m.Internals().Mu.Unlock()
			m.Internals().Pump(n.b.Nano())
			require.Equal(t, 1, m.Queue().InFlight(), "the client gets it")
			want := fsm.RecordDelivered("m", 3, 9,
				&core.Entry{Seq: 1, QoS: 2, Msg: msg, Fresh: origin != nil})
			m.Queue().PubRec(&outbox.Buffer{Pool: &*n.b.Internals().Pool}, 1, packets.Success)
			require.True(t, m.Queue().PubComp(1))
			for log.Writer.Internals().Commit(context.Background()) {
			}
			require.True(t, bytes.Contains(noted, want), "another node must know that it had it")
		})
	}
}

// A member of a shared group lends a QoS 2 message, and gets it back. The exchange with the
// publisher is over. So the packet identifier's next message is a new one, also if it is sent again
// after the publisher's node was lost, and the group must get it.
func TestMessageTakenBackIsNotNotedAgain(t *testing.T) {
	const group = "$share/g/t"
	for _, takesBack := range []bool{false, true} {
		n := newSending(t, "x")
		log := kv.NewFencedWriter(new(heldStore), n.b.Internals().Log, nil, nil)
		*log.Internals().ProposeDedup = func(notes [][]byte, _ *ack.Pending) {
			cmd := append(fsm.DedupRecordsCommand(), bytes.Join(notes, nil)...)
			require.Nil(t, (*stateMachine)(n.clusterNode).Apply(1, "self", cmd))
		}
		shareLog(n.clusterNode, log)
		n.State().Facts().Placements["m"] = &fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3}
		n.State().StoreForTest("m").Expiry = 60
		m := n.member("m", group)
		*m.Internals().Expiry, *m.Internals().Fence = 60, kv.Fence{Epoch: 3}
		m.Internals().SetDurable(true)
		first := &core.Origin{PacketID: 7, At: n.Clock().Next()}
		m.Queue().Push(core.Entry{Share: group, QoS: 2, Fresh: true, Msg: &core.Message{
			ID: engine.MsgID{Origin: 4, Number: 1}, Publisher: "p", TopicName: "t", QoS: 2, Origin: first,
		}})
		for log.Writer.Internals().Commit(t.Context()) {
		}
		to := dedup.Recipient{Kind: dedup.Group, Name: group}
		require.True(t, n.State().Delivered.HasAgreed("p", first, to))
		over := append(fsm.DedupRecordsCommand(), fsm.RecordReleased("p", 7, n.Clock().Next())...) // PUBREL
		require.Nil(t, (*stateMachine)(n.clusterNode).Apply(2, "x", over))
		require.False(t, n.State().Delivered.Has("p", first, to))
		if takesBack {
			lent := m.Queue().Reserve(func(*core.Entry) bool { return true })
			m.Internals().FinishRedelivery(&lent[0], false, packets.Success, n.b.Internals().WatchEviction())
			for log.Writer.Internals().Commit(t.Context()) {
			}
		}
		since := n.Clock().Next() // the publisher connects again, and repeats its next message
		next := &core.Origin{PacketID: 7, At: n.Clock().Next(), Again: since}
		require.False(t, n.State().Delivered.Has("p", next, to),
			"the group counts as having a message that it never got; taken back: %v", takesBack)
	}
}

// Guarantee 5: the store says that another node has a session already. This node must not end the
// session, which may belong to it again by now.
func TestSessionOfAnotherNodeIsNotEnded(t *testing.T) {
	for name, stale := range map[string][]string{
		"taken over": {"session/m"}, "not in the store": nil,
	} {
		t.Run(name, func(t *testing.T) {
			n := newSending(t)
			var proposed [][]byte
			*n.Member.Internals().Replicator = proposing{n.Replicator().(idle), &proposed}
			shareLog(n.clusterNode, kv.NewFencedWriter(&heldStore{stale: stale}, n.b.Internals().Log, nil, nil))
			o := fsm.Placement{Owner: "self", Epoch: 3, MovedEpoch: 3}
			n.State().Facts().Placements["m"] = &o
			require.False(t, n.loadOne(&engine.FailoverSession{ClientID: "m", Placement: o}, func() {}))
			require.Equal(t, stale == nil, len(proposed) == 1)
		})
	}
}
