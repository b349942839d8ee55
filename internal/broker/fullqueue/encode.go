package fullqueue

import (
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/rights"
)

// Append appends a report.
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
