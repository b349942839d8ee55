package bans

import (
	"cmp"
	"math"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/packets"
)

// Ban is the internal form of shoal.Ban, which has the documentation.
type Ban struct {
	ClientID  string
	Principal string
	Address   netip.Prefix
	Until     time.Time
	Reason    string
}

// maxBans is how many bans a broker, or a cluster, keeps.
const maxBans = 100_000

// Normalise validates a ban and normalises it for comparison.
func (ban Ban) Normalise(now time.Time, lift bool) (Ban, error) {
	set := 0
	for _, is := range []bool{ban.ClientID != "", ban.Principal != "", ban.Address.IsValid()} {
		if is {
			set++
		}
	}
	if set != 1 {
		return ban, errs.Invalidf("shoal: Ban: set exactly one of ClientID, Principal and Address")
	}
	if ban.Address.IsValid() {
		ban.Address = ipnet.Normal(ban.Address)
	}
	const longest = 65_535 // the longest MQTT string
	if name := ban.ClientID + ban.Principal; len(name) > longest || len(ban.Reason) > longest {
		return ban, errs.Invalidf("shoal: Ban: a name of %d bytes and a Reason of %d; at most %d "+
			"each are possible", len(name), len(ban.Reason), longest)
	}
	if lift {
		return Ban{ClientID: ban.ClientID, Principal: ban.Principal, Address: ban.Address}, nil
	}
	if !ban.Until.IsZero() && !ban.Until.After(now) {
		return ban, errs.Invalidf("shoal: Ban: Until has passed; leave it zero for a ban " +
			"without an end")
	}
	ban.Until = untilOf(ban.end())
	ban.Reason = strings.ReplaceAll(strings.ToValidUTF8(ban.Reason, "?"), "\x00", "?")
	return ban, nil
}

// never is the last time that Unix nanoseconds can express, in the year 2262.
const never = math.MaxInt64

// end returns Until in Unix nanoseconds, or never.
func (ban *Ban) end() int64 {
	if ban.Until.IsZero() || ban.Until.After(time.Unix(0, never)) {
		return never
	}
	return ban.Until.UnixNano()
}

// untilOf is the reverse of Ban.end.
func untilOf(end int64) time.Time {
	if end == never {
		return time.Time{}
	}
	return time.Unix(0, end)
}

// IsActive reports whether the ban has not ended.
func (ban *Ban) IsActive(now time.Time) bool { return ban.Until.IsZero() || now.Before(ban.Until) }

// Refusal returns the error for a banned client.
func (ban *Ban) Refusal() *errs.Error {
	text := "this client is banned"
	switch {
	case ban.Principal != "":
		text = "this user is banned"
	case ban.Address.IsValid():
		text = "this address is banned"
	}
	if !ban.Until.IsZero() {
		text += " until " + ban.Until.UTC().Format(time.RFC3339)
	}
	if ban.Reason != "" {
		text += ": " + ban.Reason
	}
	return &errs.Error{ReasonCode: packets.Banned, Reason: text}
}

// banKey identifies the clients of a ban.
type banKey struct {
	kind byte   // banForClient, banForUser or banForRange
	name string // for a range, its text
}

func (ban *Ban) key() banKey {
	switch {
	case ban.ClientID != "":
		return banKey{kind: banForClient, name: ban.ClientID}
	case ban.Principal != "":
		return banKey{kind: banForUser, name: ban.Principal}
	}
	return banKey{kind: banForRange, name: ban.Address.String()}
}

// The kinds of bans. They are part of stored keys.
const (
	banForClient byte = 'c'
	banForUser   byte = 'p'
	banForRange  byte = 'a'
)

// banTerms is a Ban without its key. It takes a quarter of the memory.
type banTerms struct {
	until  int64 // in Unix nanoseconds, or never
	reason string
}

func (t banTerms) isActive(now time.Time) bool { return now.UnixNano() < t.until }

// with returns the Ban that has a key and its terms.
func (key banKey) with(t banTerms) Ban {
	ban := Ban{Until: untilOf(t.until), Reason: t.reason}
	switch key.kind {
	case banForClient:
		ban.ClientID = key.name
	case banForUser:
		ban.Principal = key.name
	default:
		ban.Address = netip.MustParsePrefix(key.name)
	}
	return ban
}

// List has all bans.
type List struct {
	mu   sync.RWMutex
	all  map[banKey]banTerms
	bits map[int]int // number of bans by prefix length; IPv4 lengths are negative, see lengthOf
	// firstEnd is a time before which no ban ends, in Unix nanoseconds.
	firstEnd int64
	// sorted is the result of Sorted, or nil after a change. Each page of a list asks for it.
	sorted atomic.Pointer[[]Ban]
}

// Change adds or removes a ban. If there is no space, it first removes bans that have ended, and
// returns them.
func (l *List) Change(ban Ban, lift bool, now time.Time) (found bool, swept []Ban, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := ban.key()
	old, found := l.all[key]
	if lift {
		if found {
			l.remove(&ban)
		}
		return found && old.isActive(now), nil, nil
	}
	if !found && len(l.all) >= maxBans {
		swept = l.sweep(now)
		if len(l.all) >= maxBans {
			return false, swept, &errs.Error{
				ReasonCode: packets.QuotaExceeded,
				Reason: "there are as many bans as the server keeps; lift some, or ban " +
					"ranges of addresses",
			}
		}
	}
	l.put(&ban)
	return found, swept, nil
}

// sweep removes the bans that have ended, and returns them. The caller holds l.mu.
func (l *List) sweep(now time.Time) (swept []Ban) {
	if now.UnixNano() < l.firstEnd {
		return nil
	}
	l.firstEnd = never
	for key, terms := range l.all {
		if terms.isActive(now) {
			l.firstEnd = min(l.firstEnd, terms.until)
			continue
		}
		ban := key.with(terms)
		swept = append(swept, ban)
		l.remove(&ban)
	}
	return swept
}

// remove forgets a ban that is in the list. The caller holds l.mu.
func (l *List) remove(ban *Ban) {
	delete(l.all, ban.key())
	l.sorted.Store(nil)
	if !ban.Address.IsValid() {
		return
	}
	n := lengthOf(ban.Address)
	l.bits[n]--
	if l.bits[n] == 0 {
		delete(l.bits, n)
	}
}

func lengthOf(p netip.Prefix) int {
	if p.Addr().Is4() {
		return -1 - p.Bits()
	}
	return p.Bits()
}

// Put adds a ban without checking the limit.
func (l *List) Put(ban Ban) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.put(&ban)
}

// put adds or replaces a ban. The caller holds l.mu.
func (l *List) put(ban *Ban) {
	if l.all == nil {
		l.all, l.bits, l.firstEnd = make(map[banKey]banTerms), make(map[int]int), never
	}
	terms := banTerms{ban.end(), ban.Reason}
	before := len(l.all)
	l.all[ban.key()] = terms
	l.firstEnd = min(l.firstEnd, terms.until)
	l.sorted.Store(nil)
	if len(l.all) > before && ban.Address.IsValid() {
		l.bits[lengthOf(ban.Address)]++
	}
}

// Snapshot returns all bans, including those that have ended. Those are removed only by Change, so
// that all nodes have the same ones.
func (l *List) Snapshot() []Ban {
	l.mu.RLock()
	defer l.mu.RUnlock()
	list := make([]Ban, 0, len(l.all))
	for key, terms := range l.all {
		list = append(list, key.with(terms))
	}
	return list
}

// Clear removes all bans.
func (l *List) Clear() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.all, l.bits = nil, nil
	l.sorted.Store(nil)
}

// Get returns the ban in effect for the same clients as a normalised ban, or nil.
func (l *List) Get(same *Ban, now time.Time) *Ban {
	l.mu.RLock()
	defer l.mu.RUnlock()
	key := same.key()
	if terms, ok := l.all[key]; ok && terms.isActive(now) {
		return new(key.with(terms))
	}
	return nil
}

// Find returns a ban that applies to one of the arguments, or nil. Empty names and an invalid
// address match no ban.
func (l *List) Find(clientID, principal string, addr netip.Addr, now time.Time) *Ban {
	l.mu.RLock()
	defer l.mu.RUnlock()
	if len(l.all) == 0 {
		return nil
	}
	look := func(key banKey) *Ban {
		if terms, ok := l.all[key]; ok && terms.isActive(now) {
			return new(key.with(terms))
		}
		return nil
	}
	if b := look(banKey{kind: banForClient, name: clientID}); b != nil {
		return b
	}
	if b := look(banKey{kind: banForUser, name: principal}); b != nil {
		return b
	}
	for n := range l.bits {
		if (n < 0) != addr.Is4() || !addr.IsValid() {
			continue
		}
		p, err := addr.Prefix(max(n, -1-n))
		if err != nil {
			continue
		}
		if b := look(banKey{kind: banForRange, name: p.String()}); b != nil {
			return b
		}
	}
	return nil
}

// List returns the bans of Sorted that have not ended.
func (l *List) List(now time.Time) []Ban {
	return slices.DeleteFunc(slices.Clone(l.Sorted()), func(b Ban) bool { return !b.IsActive(now) })
}

// Sorted returns the bans of Snapshot in a fixed order. The caller must not change the result.
func (l *List) Sorted() []Ban {
	if known := l.sorted.Load(); known != nil && *known != nil {
		return *known
	}
	unknown := new([]Ban) // a change replaces it, so that an outdated result is not kept
	l.sorted.Store(unknown)
	list := l.Snapshot()
	slices.SortFunc(list, func(x, y Ban) int {
		return cmp.Or(cmp.Compare(x.ClientID, y.ClientID), cmp.Compare(x.Principal, y.Principal),
			x.Address.Addr().Compare(y.Address.Addr()),
			cmp.Compare(x.Address.Bits(), y.Address.Bits()))
	})
	l.sorted.CompareAndSwap(unknown, &list)
	return list
}
