package tenants

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	r := record{State: Suspended}
	for i, f := range r.Limits.fields() {
		*f.value = int64(i + 1)
	}
	traffic := limits.TenantTraffic{MessagesReceived: 1, MessagesSent: 2, BytesReceived: 300, BytesSent: 400}
	formattest.Check(t, func(f *formattest.File) {
		read, err := decode(shoal.Record{Value: f.Bytes("record", r.encode()), Version: 1})
		require.NoError(t, err)
		require.Equal(t, r, read)
		require.Equal(t, traffic, decodeTraffic(f.Bytes("traffic", encodeTraffic(traffic))))
		for name, value := range map[string]any{
			"states":          []State{Active, Suspended, Deleting, Deleted},
			"tables and keys": []string{tableName, trafficTableName, trafficKey("acme", "node")},
			"query":           query{"a", "b", "c", 1},
			"share":           share{Name: "a", Traffic: traffic, Problem: "b"},
		} {
			text, err := json.Marshal(value)
			require.NoError(t, err)
			f.Text(name, string(text))
		}
	})
}
