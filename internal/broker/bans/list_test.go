package bans

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// The number of bans is limited. Bans that have ended make space for new ones.
func TestBansAreBounded(t *testing.T) {
	var l List
	now := time.Unix(1000, 0)
	for i := range maxBans {
		ban := Ban{ClientID: fmt.Sprint(i)}
		if i%1000 == 0 {
			ban = Ban{Address: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, byte(i / 1000), 0}),
				24), Until: now.Add(time.Second)}
		}
		_, _, err := l.Change(ban, false, now)
		require.NoError(t, err)
	}
	_, _, err := l.Change(Ban{ClientID: "one more"}, false, now)
	require.Equal(t, packets.QuotaExceeded, errs.ReasonCodeOf(err, packets.Success))
	found, _, err := l.Change(Ban{ClientID: "1", Reason: "again"}, false, now)
	require.NoError(t, err)
	require.True(t, found)
	_, swept, err := l.Change(Ban{ClientID: "one more"}, false, now.Add(time.Second))
	require.NoError(t, err)
	require.Len(t, swept, maxBans/1000)
	require.Empty(t, l.bits)
}

// Each client that connects too often asks for a ban.
func TestFullListLooksForEndedBansOnlyIfThereMayBeOne(t *testing.T) {
	var l List
	now := time.Unix(1000, 0)
	for i := range maxBans {
		l.Put(Ban{ClientID: fmt.Sprint(i), Until: now.Add(time.Duration(1+i) * time.Second)})
	}
	for i := range 3 {
		_, _, err := l.Change(Ban{ClientID: fmt.Sprint("new", i)}, false, now)
		require.Error(t, err)
		now = now.Add(time.Second)
		require.Equal(t, now.UnixNano(), l.firstEnd)
		_, swept, err := l.Change(Ban{ClientID: fmt.Sprint("new", i)}, false, now)
		require.NoError(t, err)
		require.Equal(t, []Ban{{ClientID: fmt.Sprint(i), Until: now}}, swept)
	}
}

// People write such a date for "always".
func TestBanUntilADistantYearApplies(t *testing.T) {
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for year := 2200; year < 10_000; year += 99 {
		ban, err := Ban{ClientID: "c", Until: now.AddDate(year-2027, 0, 0)}.Normalise(now, false)
		require.NoError(t, err)
		require.True(t, ban.IsActive(now.AddDate(170, 0, 0)), year)
		ban.Until = now.AddDate(year-2027, 0, 0) // the ban of a flapping client is not normalised
		var l List
		l.Put(ban)
		require.NotNil(t, l.Find("c", "", netip.Addr{}, now), year)
		require.Equal(t, l.Snapshot()[0], Read(codec.NewReader(Append(nil, &ban))))
	}
}

// If several ranges of addresses are banned, those that contain the address are found.
func TestFindBan(t *testing.T) {
	var l List
	now := time.Unix(1000, 0)
	for _, p := range []string{
		"10.0.0.0/8", "192.0.2.1/32", "0.0.0.0/32", "2001:db8::/32",
		"::/128",
	} {
		l.Put(Ban{Address: netip.MustParsePrefix(p)})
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
	l.Put(Ban{Address: netip.MustParsePrefix("0.0.0.0/0")})
	require.NotNil(t, l.Find("", "", netip.MustParseAddr("192.0.2.2"), now))
	require.Nil(t, l.Find("", "", netip.MustParseAddr("::1"), now))
}

// Each page of a list asks for all bans.
func TestBansAreSortedOnceForEachChange(t *testing.T) {
	var l List
	a, b := Ban{ClientID: "a"}, Ban{ClientID: "b"}
	l.Put(b)
	first := l.Sorted()
	require.Equal(t, []Ban{b}, first)
	require.Same(t, &first[0], &l.Sorted()[0])
	l.Put(a)
	require.Equal(t, []Ban{a, b}, l.Sorted())
	_, _, err := l.Change(b, true, time.Now())
	require.NoError(t, err)
	require.Equal(t, []Ban{a}, l.Sorted())
	l.Clear()
	require.Empty(t, l.Sorted())
}
