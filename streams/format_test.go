package streams

import (
	"testing"

	"github.com/stretchr/testify/require"

	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestFormat(t *testing.T) {
	formattest.Check(t, func(f *formattest.File) {
		began := beginning{offset: "latest", since: 301}
		require.Equal(t, began, beginningOf(&core.Cursor{Data: f.Bytes("beginning", began.encode())}))
		handler := feed{stream: "name"}
		f.Text("cursors of a handler", handler.cursorFilter("")+" "+handler.cursorFilter("acme")+" "+
			handler.cursorFilter(allTenants))
	})
}
