package retain

import (
	"bytes"
	"runtime"
	"testing"
	"weak"

	"github.com/stretchr/testify/require"

	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// What Dedup remembers of a message must not keep its payload in memory.
func TestDedupKeepsNoPayload(t *testing.T) {
	var w Dedup
	p := packets.Publish{TopicName: "a", Payload: bytes.Repeat([]byte("x"), 1<<20)}
	m := core.NewMessage(&p, 0)
	payload := weak.Make(&m.Payload[0])
	w.replaces(m.TopicName, 1)
	runtime.GC()
	require.Nil(t, payload.Value())
	require.Contains(t, w.latest, hashTopic("a"))
}
