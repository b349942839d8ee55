package shoal

import (
	"bytes"
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// opStore is a store that has only what was committed to one Space.
type opStore struct {
	FencedStorage
	space string
	kept  map[string][]byte
}

func (o *opStore) CommitFenced(_ context.Context, ops []Op, _ map[string]Fence) ([]string, error) {
	for _, op := range ops {
		if op.Space == o.space {
			o.kept[string(op.Key)] = op.Value
		}
	}
	return nil, nil
}

func (o *opStore) Scan(_ context.Context, space string, _ []byte,
	fn func(key, value []byte) error,
) error {
	if space != o.space {
		return nil
	}
	for key, value := range o.kept {
		if err := fn([]byte(key), value); err != nil {
			return err
		}
	}
	return nil
}

// Guarantee 7: two members of a group have the same message, since a node was lost. A client has
// acknowledged it, and then all nodes lose their data, except for the shared store. The copy of the
// other member is not handed on.
func TestAcknowledgedByTheGroupOutlivesTheCluster(t *testing.T) {
	store := &opStore{space: spaceAnswered, kept: make(map[string][]byte)}
	before := newSending(t)
	before.b.journal.common = newCommonLog(store, before.b.log)
	before.b.journal.common.note = before.note
	s := before.b.newSession("x")
	s.noteAnswered(handedEntry(1), core.Acknowledged)
	s.noteAnswered(handedEntry(2), core.Expired)
	require.False(t, before.b.journal.common.commit(t.Context()))

	after := newSending(t, "y")
	after.b.journal.common = newCommonLog(store, after.b.log)
	kept := &fsm.Session{Entries: []core.Entry{*handedEntry(1), *handedEntry(2)}}
	after.recallAnswered([]inherited{{ClientID: "mute", Kept: kept}})
	after.handsOn(2)
}

// Guarantee 7: the same, but the other member is on another node, whose state may also come from a
// snapshot.
func TestAcknowledgedByTheGroupIsKnownToAllNodes(t *testing.T) {
	before := newSending(t)
	var proposed []byte
	before.c = proposer{before.c.(idle), func(cmd []byte) { proposed = append(proposed, cmd...) }}
	s := before.b.newSession("x")
	s.noteAnswered(handedEntry(1), core.Acknowledged)

	other := newSending(t, "y")
	(*stateMachine)(other.clusterNode).Apply(1, "self", proposed)
	write, err := (*stateMachine)(other.clusterNode).Snapshot()
	require.NoError(t, err)
	other.handsOn(2)

	var snapshot bytes.Buffer
	require.NoError(t, write(&snapshot))
	restored := newSending(t, "y")
	restored.up.Store(false)
	require.NoError(t, (*stateMachine)(restored.clusterNode).Restore(&snapshot))
	restored.since.Store(0) // as after its NodeUp; before that, the node sends nothing
	restored.handsOn(2)
}

type proposer struct {
	idle
	propose func(cmd []byte)
}

func (p proposer) ProposeAsync(cmd []byte, _ func(any, error)) { p.propose(cmd) }

const answeredGroup = "$share/g/t"

func handedEntry(number uint64) *core.Entry {
	return &core.Entry{
		QoS: 2, Share: answeredGroup, Handed: true,
		Msg: &core.Message{ID: msgID{Origin: 1, Number: number}, TopicName: "t", QoS: 2},
	}
}

// handsOn checks which of the messages 1 and 2 a node hands on.
func (s *sending) handsOn(want uint64) {
	s.t.Helper()
	s.state.SetRoute("y", answeredGroup, fsm.Members{All: 1, Online: 1})
	for number := range uint64(2) {
		s.b.handOn([]core.Entry{*handedEntry(number + 1)},
			func(*core.Entry, bool, packets.ReasonCode) {})
		require.Equal(s.t, number+1 == want, len(s.take()) == 1, "message %d", number+1)
	}
}
