package node

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	core "github.com/shoalmq/shoal/internal/session"
)

// A node that restores a snapshot also has the retained messages whose topics begin with '$', which
// the filter "#" does not match.
func TestSnapshotHasRetainedMessagesOfHiddenTopics(t *testing.T) {
	source, n := newAgreed(t).n, newAgreed(t).n
	for _, topic := range []string{"a", "$app/x", "$SYS/x"} {
		source.b.RetainedStore().Set(&core.Message{TopicName: topic, Payload: []byte("x")}, "")
	}
	write, err := (*stateMachine)(source).Snapshot()
	require.NoError(t, err)
	var buf bytes.Buffer
	require.NoError(t, write(&buf))
	n.b.RetainedStore().Set(&core.Message{TopicName: "$app/old", Payload: []byte("x")}, "")
	require.NoError(t, (*stateMachine)(n).Restore(&buf))
	for _, topic := range []string{"a", "$app/x", "$SYS/x"} {
		_, has := n.b.RetainedStore().Get(topic)
		require.True(t, has, topic)
	}
	require.Equal(t, 3, n.b.RetainedStore().Len())
}
