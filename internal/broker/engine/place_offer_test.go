package engine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	core "github.com/shoalmq/shoal/internal/state/session"
)

func TestOnlyDuplicatesMakeTheMoveBeginAgain(t *testing.T) {
	o := new(offer)
	for i := range uint64(2 * MaxDuplicates) {
		o.addDrop(core.ID{Number: i})
	}
	require.False(t, o.mustBeginAgain(nil))
	require.Len(t, readDropped(codec.NewReader(o.appendDropped(nil))), MaxDuplicates/2)
	for i := range uint64(MaxDuplicates / 2) {
		o.addDuplicate(core.ID{Number: i})
	}
	require.True(t, o.mustBeginAgain(nil))
}

func TestMessagesSinceTheOfferMustBeInMemory(t *testing.T) {
	o := &offer{last: 5}
	require.False(t, o.mustBeginAgain(&core.Paged{Through: 5}))
	require.True(t, o.mustBeginAgain(&core.Paged{Through: 6}))
	require.True(t, (*offer)(nil).mustBeginAgain(&core.Paged{Through: 5}))
}
