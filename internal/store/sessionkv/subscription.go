package sessionkv

import (
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Subscription is what is stored of a subscription.
type Subscription struct {
	packets.Subscription
	IDs             []uint32
	Watermarks      *dedup.Watermarks // or nil
	Cursor          *session.Cursor   // or nil
	RetainedPending bool
}

const (
	subNoLocal = 1 << (2 + iota) // the lower two bits are the QoS
	subRetainAsPublished
	subHandlingShift = 4
	// subHasCursor takes the place of the Retain Handling, which never has both bits. That then
	// precedes the cursor, at the end of the fields.
	subHasCursor       = 3 << subHandlingShift
	subHasWatermarks   = 1 << 6
	subRetainedPending = 1 << 7
)

// Append appends the encoding of the subscription.
func (s *Subscription) Append(b []byte) []byte {
	flags := byte(s.QoS) | s.RetainHandling<<subHandlingShift
	if s.NoLocal {
		flags |= subNoLocal
	}
	if s.RetainAsPublished {
		flags |= subRetainAsPublished
	}
	if s.Watermarks != nil {
		flags |= subHasWatermarks
	}
	if s.RetainedPending {
		flags |= subRetainedPending
	}
	if s.Cursor != nil {
		flags |= subHasCursor
	}
	b = codec.AppendString(append(b, flags), s.TopicFilter)
	b = codec.AppendUint(b, uint64(len(s.IDs)))
	for _, id := range s.IDs {
		b = codec.AppendUint(b, uint64(id))
	}
	if s.Watermarks != nil {
		b = s.Watermarks.AppendTo(b)
	}
	if s.Cursor != nil {
		b = s.Cursor.Append(append(b, s.RetainHandling))
	}
	return b
}

// ReadSubscription reads what Append has written.
func ReadSubscription(r *codec.Reader) (s Subscription) {
	flags := r.Byte()
	s.Subscription = packets.Subscription{
		QoS: packets.QoS(flags & 3), NoLocal: flags&subNoLocal != 0,
		RetainAsPublished: flags&subRetainAsPublished != 0,
		RetainHandling:    flags >> subHandlingShift & 3, TopicFilter: r.String(),
	}
	s.RetainedPending = flags&subRetainedPending != 0
	for range r.Count() {
		s.IDs = append(s.IDs, r.Uint32())
	}
	if flags&subHasWatermarks != 0 {
		s.Watermarks = dedup.ReadWatermarks(r)
	}
	if flags&subHasCursor == subHasCursor {
		s.RetainHandling = r.Byte()
		s.Cursor = session.ReadCursor(r)
	}
	return s
}
