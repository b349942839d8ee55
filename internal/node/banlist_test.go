package node

import (
	"bytes"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/admission"
	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/packets"
)

// Bans are created and removed by commands in the replicated log, and are part of snapshots.
func TestBansInSnapshots(t *testing.T) {
	a := newAgreed(t)
	sm := (*stateMachine)(a.n)
	now := time.Unix(1000, 0)
	for i, ban := range []admission.Ban{
		{ClientID: "c"},
		{Principal: "p", Until: time.Unix(2000, 5)},
		{Address: netip.MustParsePrefix("10.0.0.0/8"), Reason: "r"},
		{ClientID: "d"},
	} {
		require.Equal(t, false, sm.Apply(uint64(i), "a", admission.BanCommand(ban, false, now)))
	}
	require.Equal(t, true, sm.Apply(5, "b", admission.BanCommand(admission.Ban{ClientID: "d"}, true, now)))
	require.Equal(t, false, sm.Apply(6, "b", admission.BanCommand(admission.Ban{ClientID: "d"}, true, now)))
	write, err := sm.Snapshot()
	require.NoError(t, err)
	var buf bytes.Buffer
	require.NoError(t, write(&buf))
	again := newAgreed(t)
	again.n.b.BanList().Put(admission.Ban{ClientID: "stale"})
	require.NoError(t, (*stateMachine)(again.n).Restore(&buf))
	require.ElementsMatch(t, a.n.b.BanList().Snapshot(), again.n.b.BanList().Snapshot())
	require.Len(t, again.n.b.BanList().Snapshot(), 3)
	require.NotNil(t, again.n.b.BanList().Find("", "", netip.MustParseAddr("10.1.2.3"), now))
	for _, broken := range [][]byte{
		append(fsm.BanCommand(), 0), append(fsm.BanCommand(), 0, 0, 'x', 0, 0, 0),
		append(fsm.BanCommand(), 0, 0, 'a', 1, 'x', 0, 0),
	} {
		require.Error(t, sm.Apply(7, "a", broken).(error))
	}
}

// The number of bans is limited. Bans that have ended make room for new ones.
func TestBansAreBounded(t *testing.T) {
	var l admission.BanList
	now := time.Unix(1000, 0)
	for i := range admission.MaxBans {
		ban := admission.Ban{ClientID: fmt.Sprint(i)}
		if i%1000 == 0 {
			ban = admission.Ban{Address: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, byte(i / 1000), 0}),
				24), Until: now.Add(time.Second)}
		}
		_, _, err := l.Change(ban, false, now)
		require.NoError(t, err)
	}
	_, _, err := l.Change(admission.Ban{ClientID: "one more"}, false, now)
	require.Equal(t, packets.QuotaExceeded, errs.ReasonCodeOf(err, packets.Success))
	found, _, err := l.Change(admission.Ban{ClientID: "1", Reason: "again"}, false, now)
	require.NoError(t, err)
	require.True(t, found)
	_, swept, err := l.Change(admission.Ban{ClientID: "one more"}, false, now.Add(time.Second))
	require.NoError(t, err)
	require.Len(t, swept, admission.MaxBans/1000)
	require.Empty(t, l.Internals().Bits)
}

// If several ranges of addresses are banned, those that contain the address are found.
func TestFindBan(t *testing.T) {
	var l admission.BanList
	now := time.Unix(1000, 0)
	for _, p := range []string{
		"10.0.0.0/8", "192.0.2.1/32", "0.0.0.0/32", "2001:db8::/32",
		"::/128",
	} {
		l.Put(admission.Ban{Address: netip.MustParsePrefix(p)})
	}
	for addr, want := range map[string]string{
		"10.255.0.1": "10.0.0.0/8", "192.0.2.1": "192.0.2.1/32", "192.0.2.2": "",
		"2001:db8:1::1": "2001:db8::/32", "2001:db9::": "", "::1": "", "a00::1": "",
	} {
		ban := l.Find("", "", netip.MustParseAddr(addr), now)
		if want == "" {
			require.Nil(t, ban, addr)
		} else {
			require.Equal(t, want, ban.Address.String())
		}
	}
	require.Nil(t, l.Find("", "", netip.Addr{}, now))
	l.Put(admission.Ban{Address: netip.MustParsePrefix("0.0.0.0/0")})
	require.NotNil(t, l.Find("", "", netip.MustParseAddr("192.0.2.2"), now))
	require.Nil(t, l.Find("", "", netip.MustParseAddr("::1"), now))
}
