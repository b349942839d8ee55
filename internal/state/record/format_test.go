package record

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
	"github.com/shoalmq/shoal/packets"
)

func TestFormat(t *testing.T) {
	formattest.Full(t, formattest.Entry(), "Entry.counted", "Message.Retained", "Message.User",
		"Message.arrived", "Entry.Source", "Entry.Listed",
		"Entry.Broadcast", "Entry.SharesBody") // package sessionkv has that one
	formattest.Check(t, func(f *formattest.File) {
		f.Bytes("version", New())
		f.Constants("flags of a message", "FlagRetain")
		f.Constants("flags of an entry", "flagFresh")
		f.Constants("flags of properties", "hasFormat")
		entry := func(name string, e session.Entry) {
			if e.Msg == nil {
				e.Msg = &session.Message{Payload: []byte("p")}
			}
			r := codec.NewReader(f.Bytes(name, AppendEntry(nil, &e)))
			require.Equal(t, e, ReadEntry(r), name)
			require.NoError(t, r.Err())
			require.Empty(t, r.Rest())
		}
		entry("entry", *formattest.Entry())
		entry("entry, queued", session.Entry{State: session.Queued, Retain: true})
		entry("entry, sent", session.Entry{State: session.Sent, PossiblyDelivered: true})
		entry("entry, done", session.Entry{State: session.Done, Redelivered: true})
		entry("entry, from Send", session.Entry{PacketID: 65535, Source: session.FromSend})
		entry("entry, from a stream", session.Entry{Source: session.FromStream})
		entry("entry, from the list", session.Entry{Listed: true})
		listed := session.Paged{From: 1, Through: 2, Listed: 3, Groups: map[string]session.Size{"g": {}}}
		require.Equal(t, listed, ReadPaged(codec.NewReader(f.Bytes("paged, listed", AppendPaged(nil, &listed)))))
		few := &session.Message{
			Payload: []byte("p"), QoS: 1,
			Properties: &packets.Properties{ContentType: packets.Some("type")},
		}
		few.SetDurability(1)
		entry("entry, few properties", session.Entry{Msg: few})
		entry("entry, timed", session.Entry{Msg: formattest.Timed()})
		named := func(name string, m *session.Message, publisher, user string) {
			m.Publisher, m.User = publisher, user
			entry(name, session.Entry{Msg: m})
		}
		named("entry, with a user", formattest.Timed(), "publisher", "user")
		named("entry, with a user and no time", formattest.Message(), "", "user")
		named("entry, with names from the topic", formattest.Timed(), "opic", "pi")
		f.Bytes("version with a timed message", NewFor(formattest.Timed()))
	})
}
