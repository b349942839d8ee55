package presence

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	e := Event{
		ClientID: "a/b+", User: "user", Node: "node", Time: time.UnixMicro(1 << 50).UTC(),
		Reason: KeepAliveTimeout, Number: 901,
	}
	formattest.Check(t, func(f *formattest.File) {
		value := f.Bytes("record", e.encode())
		require.Equal(t, e, decode(shoal.Record{Key: keyOf(e.ClientID), Value: value}))
		for n := range value {
			require.Zero(t, decode(shoal.Record{Key: keyOf(e.ClientID), Value: value[:n]}))
		}
		f.Text("payload", string(payloadOf(&e)))
		f.Text("topic", topicOf(e.ClientID))
		f.Text("table and keys", tableName+" "+keyOf(e.ClientID)+" "+publishedKey)
		f.Text("end of a long key", keyOf(strings.Repeat("x", 2000))[maxKeyID:])
		names, err := json.Marshal(reasons)
		require.NoError(t, err)
		f.Text("reasons", string(names))
	})
}

func FuzzPayloadIsTheEventAsJSON(f *testing.F) {
	for _, text := range []string{"", "plain", `a"b\\c`, "<é>\n\x7f", "\xff"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		e := Event{ClientID: text, User: text, Node: text, Online: true, Time: time.Now(), Number: 1 << 52}
		want, err := json.Marshal(e)
		require.NoError(t, err)
		require.JSONEq(t, string(want), string(payloadOf(&e)))
	})
}
