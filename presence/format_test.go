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
		payload, err := json.Marshal(e)
		require.NoError(t, err)
		f.Text("payload", string(payload))
		f.Text("topic", topicOf(e.ClientID))
		f.Text("table and keys", tableName+" "+keyOf(e.ClientID)+" "+publishedKey)
		f.Text("end of a long key", keyOf(strings.Repeat("x", 2000))[maxKeyID:])
		names, err := json.Marshal(reasons)
		require.NoError(t, err)
		f.Text("reasons", string(names))
	})
}
