package engine

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/fsm"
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
			log := newFencedWriter(new(heldStore), n.b.log, nil, nil)
			var noted []byte
			log.proposeDedup = func(notes [][]byte, _ *pending) {
				noted = append(noted, bytes.Join(notes, nil)...)
			}
			shareLog(n.clusterNode, log)
			msg := &core.Message{
				ID: msgID{Origin: 4, Number: 1}, Publisher: "p", TopicName: "t", QoS: 2,
				Origin: origin,
			}
			// The client had disconnected before the message came.
			kept := &fsm.Session{Expiry: 60, Away: time.Now().Unix()}
			kept.Add(core.Entry{Seq: 1, QoS: 2, Msg: msg, Fresh: origin != nil})
			o := fsm.Owner{Node: "", Home: "self", Epoch: 3, Settled: 3, Since: 9}
			n.state.Facts().Owners["m"] = &o
			in := &failoverSession{ClientID: "m", Owner: o, Kept: &fsm.Session{}}
			applyLoaded(in, kept)
			m := n.restoreSession(in)
			m.finishRestore()
			n.connect(m)
			m.mu.Lock()
			defer m.mu.Unlock()
			m.pump(n.b.nano())
			require.Equal(t, 1, m.queue.InFlight(), "the client gets it")
			want := fsm.NoteHad("m", 3, 9,
				&core.Entry{Seq: 1, QoS: 2, Msg: msg, Fresh: origin != nil})
			m.queue.PubRec(&outbox.Buffer{Pool: &n.b.pool}, 1, packets.Success)
			require.True(t, m.queue.PubComp(1))
			for log.commit(context.Background()) {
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
		log := newFencedWriter(new(heldStore), n.b.log, nil, nil)
		log.proposeDedup = func(notes [][]byte, _ *pending) {
			cmd := append(fsm.NotesCommand(), bytes.Join(notes, nil)...)
			require.Nil(t, (*stateMachine)(n.clusterNode).Apply(1, "self", cmd))
		}
		shareLog(n.clusterNode, log)
		n.state.Facts().Owners["m"] = &fsm.Owner{Home: "self", Epoch: 3, Settled: 3}
		n.state.KeepForTest("m").Expiry = 60
		m := n.member("m", group)
		m.expiry, m.fence = 60, Fence{Epoch: 3}
		m.setDurable(true)
		first := &core.Origin{PacketID: 7, At: n.clock.Next()}
		m.queue.Push(core.Entry{Share: group, QoS: 2, Fresh: true, Msg: &core.Message{
			ID: msgID{Origin: 4, Number: 1}, Publisher: "p", TopicName: "t", QoS: 2, Origin: first,
		}})
		for log.commit(t.Context()) {
		}
		to := dedup.Recipient{Kind: dedup.Group, Name: group}
		require.True(t, n.state.Delivered.HasAgreed("p", first, to))
		over := append(fsm.NotesCommand(), fsm.NoteOver("p", 7, n.clock.Next())...) // PUBREL
		require.Nil(t, (*stateMachine)(n.clusterNode).Apply(2, "x", over))
		require.False(t, n.state.Delivered.Has("p", first, to))
		if takesBack {
			lent := m.queue.Lend(func(*core.Entry) bool { return true })
			m.finishRedelivery(&lent[0], false, packets.Success, n.b.watchEviction())
			for log.commit(t.Context()) {
			}
		}
		since := n.clock.Next() // the publisher connects again, and repeats its next message
		next := &core.Origin{PacketID: 7, At: n.clock.Next(), Again: since}
		require.False(t, n.state.Delivered.Has("p", next, to),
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
			n.replicator = proposing{n.replicator.(idle), &proposed}
			shareLog(n.clusterNode, newFencedWriter(&heldStore{stale: stale}, n.b.log, nil, nil))
			o := fsm.Owner{Home: "self", Epoch: 3, Settled: 3}
			n.state.Facts().Owners["m"] = &o
			require.False(t, n.loadOne(&failoverSession{ClientID: "m", Owner: o}, func() {}))
			require.Equal(t, stale == nil, len(proposed) == 1)
		})
	}
}
