package fullqueue

import (
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/rights"
	"github.com/shoalmq/shoal/topics"
)

// The format levels from which on a report says more.
const (
	reserveLevel = 7 // whether a queue has its reserve
	// GroupsLevel names groups. Before, a report has the filter without "$share/…", so a group
	// refuses as soon as the members on one node do.
	GroupsLevel = 8
	// GrantsLevel has the grants, and the members that have room. It has an encoding of its own.
	GrantsLevel = 9
)

// Append appends a report for a cluster of GrantsLevel or later.
func Append(b []byte, list []Queue) []byte {
	for _, q := range list {
		b = codec.AppendString(b, q.ClientID)
		b = append(b, byte(q.Room))
		b = codec.AppendString(b, q.Filter)
		b = codec.AppendString(b, q.NoLocal)
		b = q.Restriction.Append(b)
	}
	return b
}

// Read reads what Append wrote.
func Read(encoded []byte) (list []Queue, err error) {
	r := codec.NewReader(encoded)
	for r.More() {
		q := Queue{ClientID: r.String(), Room: Room(r.Byte())}
		q.Grant = rights.Grant{
			Filter: r.String(), NoLocal: r.String(), Restriction: rights.ReadRestriction(r),
		}
		list = append(list, q)
	}
	return list, r.Err()
}

// AppendEarlier appends a report for a cluster below GrantsLevel. It has a group only if none of
// its members has room.
func AppendEarlier(b []byte, list []Queue, level int) []byte {
	mostRoom := make(map[string]Room) // by group
	for _, q := range list {
		if room, known := mostRoom[q.Filter]; !known || q.Room < room {
			mostRoom[q.Filter] = q.Room
		}
	}
	var reported []Queue
	for _, q := range list {
		share, shared, _ := topics.ParseShare(q.Filter)
		if shared {
			q.Room = mostRoom[q.Filter]
		}
		if shared && level < GroupsLevel {
			q.Filter = share.Filter
		}
		if q.Room != HasRoom {
			reported = append(reported, q)
		}
	}
	for len(reported) > 0 {
		first := reported[0]
		n := 1
		for n < len(reported) && reported[n].ClientID == first.ClientID &&
			reported[n].Room == first.Room {
			n++
		}
		if first.Room == OnlyReserve && level >= reserveLevel {
			b = codec.AppendString(b, "")
		}
		b = codec.AppendString(b, first.ClientID)
		b = codec.AppendUint(b, uint64(n))
		for _, q := range reported[:n] {
			b = codec.AppendString(b, q.Filter)
		}
		reported = reported[n:]
	}
	return b
}

// ReadEarlier reads a report of a cluster below GrantsLevel.
func ReadEarlier(encoded []byte) (list []Queue, err error) {
	r := codec.NewReader(encoded)
	for r.More() {
		q := Queue{ClientID: r.String(), Room: NoRoom}
		if q.ClientID == "" {
			q = Queue{ClientID: r.String(), Room: OnlyReserve}
		}
		for range r.Count() {
			q.Filter = r.String()
			list = append(list, q)
		}
	}
	return list, r.Err()
}
