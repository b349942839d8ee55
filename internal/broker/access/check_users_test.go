package access

import (
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/table"
)

func TestRenewAgreesWithTheListOfAllChanges(t *testing.T) {
	const everybody = "everybody"
	users := []string{"ann", "bob", "eve", ""}
	r := rand.New(rand.NewPCG(1, 2))
	for _, start := range []uint32{0, math.MaxUint32 - 100} {
		var e Epoch
		e.Init(new(table.State))
		e.changes.Store(start)
		var changes []string
		for range 200 {
			changed := users[r.IntN(len(users))]
			switch r.IntN(10) {
			case 0:
				changed = everybody
				e.Advance()
			case 1:
				changed = everybody
				e.changes.Add(1) // as a lost lease does
			default:
				e.advanceFor([]string{changed})
			}
			changes = append(changes, changed)
			for i := range len(changes) + 1 {
				epoch := start + uint32(i)
				for _, user := range users {
					want := e.Now()
					if slices.Contains(changes[i:], user) || slices.Contains(changes[i:], everybody) {
						want = epoch
					}
					require.Equal(t, want, e.Renew(epoch, user))
				}
			}
		}
		e.Pass().End()
	}
}

func TestNoChangedUserIsForgotten(t *testing.T) {
	var e Epoch
	e.Init(new(table.State))
	defer func() { e.Pass().End() }()
	e.advanceFor([]string{"ann"})
	e.advanceFor([]string{"bob"})
	names, isAll := e.TakeDue()
	require.Equal(t, []string{"ann", "bob"}, names)
	require.False(t, isAll)

	e.Advance()
	e.advanceFor([]string{"ann"})
	_, isAll = e.TakeDue()
	require.True(t, isAll)

	before := e.Now()
	many := make([]string, mostUsers+1)
	for i := range many {
		many[i] = strconv.Itoa(i)
	}
	e.advanceFor(many)
	e.advanceFor([]string{"ann"})
	_, isAll = e.TakeDue()
	require.True(t, isAll)
	require.Len(t, e.users.latest, 1)
	require.Equal(t, before, e.Renew(before, many[0]))
}
