package record_test

import (
	"reflect"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// TestEntriesAreReadAsTheyWereWritten holds that every field of an entry and its message comes
// back from a record, also one that is added later.
func TestEntriesAreReadAsTheyWereWritten(t *testing.T) {
	full := session.Entry{
		Seq: 7, PacketID: 9, QoS: 2, State: session.Released, Retain: true, PossiblyDelivered: true,
		Redelivered: true, Fresh: true, Listed: true, Source: session.FromSend,
		Share: "$share/g/a", SubIDs: []uint32{1, 268_435_455},
		Msg: &session.Message{
			ID: session.ID{Origin: 3, Number: 4}, TopicName: "a/b", Payload: []byte("payload"),
			Publisher: "client", User: "user", Expires: 12345, QoS: 2, Retain: true,
			Origin: &session.Origin{PacketID: 5, Will: 6, At: 7, Again: 8},
			Properties: &packets.Properties{
				PayloadFormatIndicator: packets.Some(byte(1)), ContentType: packets.Some("text"),
				ResponseTopic: packets.Some("r"), CorrelationData: []byte{},
				UserProperties: []packets.UserProperty{{Key: "k", Value: "v"}, {Key: "k"}},
			},
		},
	}
	full.Msg.SetDurability(3)
	full.Msg.SetArrivedAt(1 << 60)
	full.Msg.SetTimed(true)
	requireNoZeroField(t, full, "Broadcast", "SharesBody") // package sessionkv stores the latter
	requireNoZeroField(t, *full.Msg, "Retained")           // sessions do not look at it
	bare := session.Entry{Msg: &session.Message{TopicName: "a", Payload: []byte{}}}
	for name, want := range map[string]session.Entry{"all": full, "nothing": bare} {
		t.Run(name, func(t *testing.T) {
			r, err := record.Open(record.AppendEntry(record.New(), &want))
			require.NoError(t, err)
			require.Equal(t, want, record.ReadEntry(r))
			require.NoError(t, r.Err())
			require.False(t, r.More())
		})
	}
}

func requireNoZeroField(t *testing.T, v any, but ...string) {
	t.Helper()
	for field, value := range reflect.ValueOf(v).Fields() {
		if field.IsExported() && !slices.Contains(but, field.Name) {
			require.False(t, value.IsZero(), "%s.%s is not tried", reflect.TypeOf(v), field.Name)
		}
	}
}

func TestRecordsOfLaterVersionsAreRefused(t *testing.T) {
	for name, b := range map[string][]byte{"nothing": nil, "version 2": {2}} {
		t.Run(name, func(t *testing.T) {
			_, err := record.Open(b)
			require.ErrorIs(t, err, record.ErrVersion)
		})
	}
}

// FuzzEntry holds that a damaged record is an error, and that what is read can be written again.
func FuzzEntry(f *testing.F) {
	e := session.Entry{Seq: 1, QoS: 1, Msg: &session.Message{TopicName: "a", Payload: []byte("b")}}
	f.Add(record.AppendEntry(nil, &e))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := codec.NewReader(b)
		e := record.ReadEntry(r)
		if r.Err() != nil {
			return
		}
		again := codec.NewReader(record.AppendEntry(nil, &e))
		require.Equal(t, e, record.ReadEntry(again))
		require.NoError(t, again.Err())
	})
}
