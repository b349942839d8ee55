package limits

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	core "github.com/shoalmq/shoal/internal/state/session"
)

const limit = 32 << 20

func megabytes(n int) (list []*core.Message) {
	for range n {
		list = append(list, &core.Message{Payload: make([]byte, 1<<20)})
	}
	return list
}

func (all *Holdings[S]) addAll(h Holder[S], queue []*core.Message) {
	for _, m := range queue {
		all.AddQueued(&h, m)
	}
	all.Add(h)
}

func TestLargestHolderPaysAndSharedMessagesCountOnce(t *testing.T) {
	var sh Shedder[string]
	var all Holdings[string]
	shared := megabytes(5)
	all.addAll(Holder[string]{Session: "a"}, shared)
	all.addAll(Holder[string]{Session: "b"}, shared)
	require.Zero(t, sh.Decide(&all, ShedMemory{Limit: limit}, time.Now()))

	all.addAll(Holder[string]{Session: "large"}, megabytes(11))
	steps := sh.Decide(&all, ShedMemory{Limit: limit}, time.Now())
	require.True(t, steps.IsShort)
	require.Len(t, steps.Cuts, 1)
	require.Equal(t, "large", steps.Cuts[0].Session)
	require.InDelta(t, 0.5, steps.Cuts[0].Part, 0.01)
	require.True(t, sh.IsDue(0, 0, limit, false), "until the clients are within the allowance")
}

func TestOnlyASilentClientIsDisconnectedAfterTheGrace(t *testing.T) {
	var sh Shedder[string]
	began, queue := time.Now(), megabytes(8)
	after := func(d time.Duration, m ShedMemory) []string {
		var all Holdings[string]
		all.addAll(Holder[string]{Session: "silent"}, queue)
		all.addAll(Holder[string]{Session: "slow", Acknowledgements: uint32(d.Milliseconds())}, queue)
		all.addAll(Holder[string]{Session: "protected", IsProtected: true}, queue)
		return sh.Decide(&all, m, began.Add(d)).Disconnect
	}
	inReserve := ShedMemory{Limit: limit, InReserve: true}
	require.Empty(t, after(0, inReserve))
	require.Empty(t, after(grace/2, inReserve))
	require.Equal(t, []string{"silent"}, after(grace, inReserve))
	require.Equal(t, []string{"silent", "slow"}, after(2*grace, ShedMemory{Limit: limit, IsOver: true}))
}

// Each queue of the larger tenant is shorter than the only one of the other.
func TestTenantThatHoldsTheMostPays(t *testing.T) {
	var sh Shedder[string]
	var all Holdings[string]
	all.addAll(Holder[string]{Session: "other", Tenant: "a"}, megabytes(3))
	shared := megabytes(1)
	for range 20 {
		all.addAll(Holder[string]{Session: "fleet", Tenant: "b"}, shared)
	}
	for range 4 {
		all.addAll(Holder[string]{Session: "forgotten", Tenant: "c"}, megabytes(2))
	}
	cuts := sh.Decide(&all, ShedMemory{Limit: limit}, time.Now()).Cuts
	require.NotEmpty(t, cuts)
	for _, cut := range cuts {
		require.Equal(t, "forgotten", cut.Session)
	}
}
