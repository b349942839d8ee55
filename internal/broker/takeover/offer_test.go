package takeover

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

func TestOnlyDuplicatesMakeTheMoveBeginAgain(t *testing.T) {
	o := new(Offer)
	for i := range uint64(2 * MaxDuplicates) {
		o.AddDrop(session.ID{Number: i})
	}
	require.False(t, o.MustBeginAgain(nil))
	require.Len(t, ReadDropped(codec.NewReader(o.AppendDropped(nil))), MaxDuplicates/2)
	for i := range uint64(MaxDuplicates / 2) {
		o.AddDuplicate(session.ID{Number: i})
	}
	require.True(t, o.MustBeginAgain(nil))
}

func TestMessagesSinceTheOfferMustBeInMemory(t *testing.T) {
	o := &Offer{last: 5}
	require.False(t, o.MustBeginAgain(&session.Paged{Through: 5}))
	require.True(t, o.MustBeginAgain(&session.Paged{Through: 6}))
	require.True(t, (*Offer)(nil).MustBeginAgain(&session.Paged{Through: 5}))
}
