package streams

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/cursor"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	formattest.Check(t, func(f *formattest.File) {
		f.Text("table", cursorTable)
		f.Text("key of a handler", handlerPrefix+"name")
		f.Text("key of a client", clientKey("client", "$stream/name/#"))
		began := beginning{offset: "latest", since: 301}
		require.Equal(t, began, beginningOf(&cursor.Cursor{Data: f.Bytes("beginning", began.encode())}))
		handler := feed{stream: "name"}
		f.Text("cursors of a handler", handler.cursorFilter("")+" "+handler.cursorFilter("acme")+" "+
			handler.cursorFilter(allTenants))
		c := cursorRecord{history: "$shoal/stream/name", clientID: "client", offset: "last=1", position: 300}
		stored := f.Bytes("cursor", c.encode())
		read, ok := decodeCursor(stored)
		require.True(t, ok)
		require.Equal(t, c, read)
		_, ok = decodeCursor(stored[:len(stored)-1])
		require.False(t, ok)
	})
}
