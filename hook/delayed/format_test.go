package delayed

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
	"github.com/shoalmq/shoal/packets"
)

func TestFormat(t *testing.T) {
	m := Message{ID: "id", Due: time.Unix(0, 1<<60), Key: "key", Message: shoal.Message{
		TopicName: "a/b", Payload: []byte("payload"), QoS: 2, Retain: true, Publisher: "client",
		Properties: packets.Properties{
			PayloadFormatIndicator: packets.Some(byte(1)), ContentType: packets.Some("text/plain"),
			MessageExpiryInterval: packets.Some(uint32(801)), ResponseTopic: packets.Some("answer"),
			CorrelationData: []byte("802"), UserProperties: []packets.UserProperty{{Key: "k", Value: "v"}},
		},
	}}
	formattest.Check(t, func(f *formattest.File) {
		value, err := m.encode()
		require.NoError(t, err)
		value = f.Bytes("message", value)
		read, err := decode(shoal.Record{Key: m.ID, Value: value})
		require.NoError(t, err)
		require.Equal(t, m, read)
		for n := range value {
			_, err := decode(shoal.Record{Key: m.ID, Value: value[:n]})
			require.ErrorContains(t, err, "damaged")
		}
		value = append(value, "\x04acme"...) // which earlier releases could add
		read, err = decode(shoal.Record{Key: m.ID, Value: f.Bytes("message of a tenant", value)})
		require.NoError(t, err)
		require.Equal(t, m, read)
		m.login = &access.StoredLogin{
			Name: "user", Realm: "realm", ClientID: "id", MountPoint: "mount", IsWhole: true,
		}
		value, err = m.encode()
		require.NoError(t, err)
		read, err = decode(shoal.Record{Key: m.ID, Value: f.Bytes("message with a login", value)})
		require.NoError(t, err)
		require.Equal(t, m, read)
		m.Message.User = "user"
		value, err = m.encode()
		require.NoError(t, err)
		read, err = decode(shoal.Record{Key: m.ID, Value: f.Bytes("message with a user", value)})
		require.NoError(t, err)
		require.Equal(t, m, read)
		f.Text("table", tableName)
		f.Text("ID for a key", idOf(&shoal.ClientInfo{
			ClientID: "client", Principal: &shoal.Principal{Name: "user", Realm: &shoal.Realm{Name: "realm"}},
		}, "key"))
	})
}
