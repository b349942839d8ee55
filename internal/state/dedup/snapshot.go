package dedup

import (
	"iter"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
)

// Records returns the committed deliveries, one record for each. Each record starts with prefix.
func (x *Registry) Records(prefix byte) (list [][]byte) {
	x.mu.Lock()
	defer x.mu.Unlock()
	for publisher, exchanges := range x.byPublisher {
		for key, ex := range exchanges {
			for d := range ex.deliveries.all() {
				if !d.committed {
					continue
				}
				b := codec.AppendString([]byte{prefix}, publisher)
				for _, n := range []uint64{uint64(key.PacketID), key.Will, d.at, d.Seq} {
					b = codec.AppendUint(b, n)
				}
				list = append(list, codec.AppendString(append(b, byte(d.Kind)), d.Name))
			}
		}
	}
	return list
}

// Restore reads a record that Records wrote, after its prefix.
func (x *Registry) Restore(r *codec.Reader) {
	publisher := r.String()
	o := session.Origin{PacketID: uint16(r.Uint()), Will: r.Uint(), At: r.Uint()}
	to := Recipient{Seq: r.Uint(), Kind: RecipientKind(r.Byte()), Name: r.String()}
	if r.Err() == nil {
		x.Agree(publisher, &o, to)
	}
}

// EndRecords returns the ends of exchanges that the Registry remembers now, one record for each.
// Each record starts with prefix, and is valid until the next one. The sequence may be used later,
// while the Registry changes.
func (x *Registry) EndRecords(prefix byte) iter.Seq[[]byte] {
	x.mu.Lock()
	defer x.mu.Unlock()
	before := x.ended.before // before never changes
	now := x.ended.now.clone()
	return func(yield func([]byte) bool) {
		b := []byte{prefix}
		for _, e := range []ends{before, now} {
			for id, at := range e.each {
				b = codec.AppendString(b[:1], id.publisher)
				for _, n := range []uint64{uint64(id.exchange.PacketID), id.exchange.Will, at} {
					b = codec.AppendUint(b, n)
				}
				if !yield(b) {
					return
				}
			}
		}
	}
}

// RestoreEnd reads a record of EndRecords, after its prefix.
func (x *Registry) RestoreEnd(r *codec.Reader) {
	publisher := r.String()
	key := Key{PacketID: uint16(r.Uint()), Will: r.Uint()}
	at := r.Uint()
	if r.Err() == nil {
		x.mu.Lock()
		defer x.mu.Unlock()
		x.ended.add(publisher, key, at)
	}
}
