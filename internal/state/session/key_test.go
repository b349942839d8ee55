package session

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/packets"
)

func named(key, at string) []packets.UserProperty {
	return []packets.UserProperty{{Key: KeyProperty, Value: key}, {Key: TimeProperty, Value: at}}
}

func TestStatedTime(t *testing.T) {
	want := time.Date(2027, 1, 9, 12, 0, 0, 250e6, time.UTC)
	for _, text := range []string{
		"1799496000250", "2027-01-09T12:00:00.25Z", "2027-01-09T13:00:00.250+01:00",
	} {
		at, ok := StatedTime(append(named("", "1699496000250"), named("", text)...))
		require.True(t, ok && at.Equal(want), "%s gives %v", text, at)
	}
	for _, text := range []string{
		"", "1799496000", "1799496000250000", "-1", "1.799e12", "2027-01-09", "1970-01-01T00:01:00Z",
		"9999-01-01T00:00:00Z", "99999999999999999999",
	} {
		_, ok := StatedTime(named("", text))
		require.False(t, ok, text)
	}
}

func TestEachPartOfAMessageChangesItsID(t *testing.T) {
	base := Keyed{"client", "user", "a/b", []byte("21"), named("1", "1799496000250")}
	seen := make(map[ID]string)
	for name, change := range map[string]func(*Keyed){
		"nothing":        func(*Keyed) {},
		"ClientID":       func(k *Keyed) { k.Publisher = "other" },
		"user":           func(k *Keyed) { k.User = "" },
		"their boundary": func(k *Keyed) { k.Publisher, k.User = "clientu", "ser" },
		"tenant":         func(k *Keyed) { k.TopicName = "$shoal/tenant/acme/a/b" },
		"payload":        func(k *Keyed) { k.Payload = []byte("22") },
		"key":            func(k *Keyed) { k.UserProperties = named("2", "1799496000250") },
		"time":           func(k *Keyed) { k.UserProperties = named("1", "1799496000251") },
		"invalid time":   func(k *Keyed) { k.UserProperties = named("n1", "17") },
		"another one":    func(k *Keyed) { k.UserProperties = named("n1", "18") },
	} {
		k := base
		change(&k)
		id, hasKey := k.ID()
		again, _ := k.ID()
		require.True(t, hasKey && id == again, name)
		require.NotContains(t, seen, id, name)
		seen[id] = name
	}
	_, hasKey := (&Keyed{UserProperties: append(named("1", ""), named("", "")...)}).ID()
	require.False(t, hasKey, "the last property counts")
}

func TestOnlyAClientsBareCounterIsNoKey(t *testing.T) {
	for key, isCounter := range map[string]bool{
		"0": true, "-7": true, "00000000000000000000042": true, "999999999": true,
		"1000000000": false, "-8123456789": false, "99999999999999999999": false, "7-1": false,
		"readings/0/1": false, KeyFor([16]byte{}, nil): false,
	} {
		for publisher, isClient := range map[string]bool{
			"door": true, "$shoal/tenant/acme/door": true, "": false, "$shoal/bridge/b": false,
		} {
			_, hasKey := (&Keyed{Publisher: publisher, UserProperties: named(key, "")}).ID()
			require.Equal(t, !isCounter || !isClient, hasKey, "%q from %q", key, publisher)
		}
	}
}

// Databases keep these IDs, so a later release must derive the same ones.
func TestKeyedIDsNeverChange(t *testing.T) {
	k := Keyed{"client", "user", "a/b", []byte("21"), named("1", "1799496000250")}
	id, _ := k.ID()
	require.EqualValues(t, 1799496000, id.Origin>>32, "the ID starts with the stated second")
	require.Equal(t, ID{Origin: 0x6b422140cca09a75, Number: 0x8ecb45a87153bcd9}, id)
}

// A publisher repeats a message without a stated time, so the two copies arrive at different times.
func TestCopiesKeepOneIDOverAnyNumberOfHops(t *testing.T) {
	for _, stated := range []string{"", "17", "1799496000250"} {
		var ids [2]ID
		for i := range ids {
			k := Keyed{Publisher: "device", UserProperties: named("n1", stated)}
			for hop := range 3 {
				id, _ := k.ID()
				list := WithKey(k.UserProperties, KeyFor(id.Bytes(), k.UserProperties))
				arrived := time.UnixMilli(1799496001000 + int64(100*i+hop))
				k = Keyed{Publisher: "bridge", UserProperties: AppendTime(list, arrived)}
			}
			ids[i], _ = k.ID()
			before := SizeOf("", nil, &packets.Properties{UserProperties: named("1", stated)[1:]})
			after := SizeOf("", nil, &packets.Properties{UserProperties: k.UserProperties})
			require.Less(t, after-before, 64)
		}
		require.Equal(t, ids[0], ids[1], "stated time %q", stated)
	}
}
