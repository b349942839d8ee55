package backpressure

import (
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// AppendReport appends a report.
func AppendReport(b []byte, list []FullQueue) []byte {
	for _, q := range list {
		b = codec.AppendString(b, q.ClientID)
		b = append(b, byte(q.Room))
		b = codec.AppendString(b, q.Filter)
		b = codec.AppendString(b, q.NoLocal)
		b = q.Restriction.Append(b)
	}
	return b
}

// ReadReport reads what AppendReport wrote.
func ReadReport(encoded []byte) (list []FullQueue, err error) {
	r := codec.NewReader(encoded)
	for r.More() {
		q := FullQueue{ClientID: r.String(), Room: Space(r.Byte())}
		q.Grant = access.Grant{
			Filter: r.String(), NoLocal: r.String(), Restriction: access.ReadRestriction(r),
		}
		list = append(list, q)
	}
	return list, r.Err()
}
