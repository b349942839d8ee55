package bans

import (
	"net/netip"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/record"
	"github.com/shoalmq/shoal/internal/store/kv"
)

// The encoding of bans in the store and in the replicated log.

// Append appends a ban, as it is encoded in the store and in the replicated log.
func Append(b []byte, ban *Ban) []byte {
	key := ban.key()
	b = codec.AppendString(append(b, key.kind), key.name)
	until := uint64(0)
	if end := ban.end(); end != never {
		until = uint64(end)
	}
	return codec.AppendString(codec.AppendUint(b, until), ban.Reason)
}

// Read reads what Append wrote.
func Read(r *codec.Reader) (ban Ban) {
	kind := r.Byte()
	name := r.String()
	switch kind {
	case banForClient:
		ban.ClientID = name
	case banForUser:
		ban.Principal = name
	case banForRange:
		p, err := netip.ParsePrefix(name)
		if err != nil {
			r.Fail()
		}
		ban.Address = p
	default:
		r.Fail()
	}
	if until := r.Uint(); until != 0 {
		ban.Until = time.Unix(0, int64(until))
	}
	ban.Reason = r.String()
	return ban
}

// Op returns the Op that stores the ban, or removes it if lift is set.
func (ban *Ban) Op(lift bool) kv.Op {
	key := ban.key()
	op := kv.Op{Space: kv.SpaceBans, Key: append([]byte{key.kind}, key.name...)}
	if !lift {
		op.Value = Append(record.New(), ban)
	}
	return op
}

// Stored returns the value that the store should have for a key of Ban.Op, nil if there is no such
// ban.
func (l *List) Stored(storeKey string) []byte {
	key := banKey{kind: storeKey[0], name: storeKey[1:]}
	l.mu.RLock()
	terms, found := l.all[key]
	l.mu.RUnlock()
	if !found {
		return nil
	}
	return Append(record.New(), new(key.with(terms)))
}

// Command returns the command that adds a ban, or removes it if lift is set.
func Command(ban Ban, lift bool, now time.Time) []byte {
	cmd := codec.AppendUint(codec.AppendBool(fsm.BanCommand(), lift), uint64(now.UnixNano()))
	return Append(cmd, &ban)
}
