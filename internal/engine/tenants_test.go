package engine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/quota"
	core "github.com/shoalmq/shoal/internal/session"
)

// A session whose tenant is unknown at first counts only for the total limits. When its tenant is
// known, it counts for the tenant with all its data, and after its end for nobody.
func TestSessionCountsForItsTenantOnceThatIsKnown(t *testing.T) {
	b := New(Config{TenantOf: func(user string) string { return user }})
	s := b.newSession("s")
	s.enter(PhaseOwned)
	_, err := s.subscribe(&Subscription{s: s, filter: "t", match: "t", qos: 1})
	require.NoError(t, err)
	s.queue.Resume(core.Entry{Msg: &core.Message{TopicName: "t"}, QoS: 1})
	s.countInQuota()
	b.sessions.put(s)
	used := func(a *quota.Account) [3]int64 {
		return [3]int64{
			a.Used(quota.Sessions), a.Used(quota.Subscriptions),
			a.Used(quota.QueuedBytes),
		}
	}
	all := [3]int64{1, 1, int64(s.queue.Bytes())}
	require.Equal(t, all, used(&b.totals.Whole))
	s.creator = fsm.Creator{Known: true, Name: "ann", Tenant: "acme"}
	s.countInQuota()
	acme := b.totals.Open("acme")
	require.Equal(t, all, used(&b.totals.Whole))
	require.Equal(t, all, used(acme))
	s.End()
	require.Equal(t, [3]int64{}, used(&b.totals.Whole))
	b.totals.Close(acme)
	require.Zero(t, b.totals.Parts())
}
