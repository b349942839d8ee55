package limits

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestChargeTakesBackWhatItHasCounted(t *testing.T) {
	var accounts Accounts
	accounts.Init()
	accounts.Set(Quota{Sessions: 1})
	used := func() [3]int64 {
		a := &accounts.Whole
		return [3]int64{a.Used(Sessions), a.Used(Subscriptions), a.Used(QueuedBytes)}
	}
	var c, other Charge
	c.AddSubscriptions(2)
	require.False(t, c.SetQueue(500, 100))
	require.Zero(t, used())

	c.Open(accounts.Open("t"))
	require.True(t, c.SetQueue(500, 100))
	require.False(t, c.SetQueue(500, 100))
	require.Equal(t, [3]int64{1, 2, 500}, used())
	require.False(t, other.TryOpen(&accounts, accounts.Open("u")))

	woken := AsleepCharge(2, 500, 100)
	woken.Wake(&accounts, "t")
	require.Equal(t, c, woken)
	require.True(t, woken.Close(&accounts))
	require.False(t, woken.Close(&accounts))
	require.Zero(t, used())
	require.Empty(t, accounts.Names())
}
