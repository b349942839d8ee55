package sessionkv

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/testkit/formattest"
)

func TestSummaryIsReadAsItWasWritten(t *testing.T) {
	full := Summary{
		SharesBodies: true, HasWill: true, from: 1, through: 300,
		stored: session.Size{Len: 200, Bytes: 4000},
	}
	formattest.Full(t, &full)
	for _, s := range []Summary{full, {}} {
		var written codec.Coder
		s.Code(&written)
		r := codec.NewReader(written.Buf)
		var read Summary
		read.Code(&codec.Coder{Reader: r})
		require.Equal(t, s, read)
		require.NoError(t, r.Err())
		require.False(t, r.More())
	}
}
