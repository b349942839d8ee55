// Package takeover has the state of a session that moves between two nodes: the [Offer] on the node
// that it leaves, and the [Arrival] on the next one. node/takeover.go describes the steps.
//
// The types take no lock and do no I/O. The lock of the session guards them.
package takeover

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/sequence"
	"github.com/shoalmq/shoal/internal/state/session"
)

// MaxDuplicates limits the messages that an Offer records. If it is reached, the move begins again.
const MaxDuplicates = 4096

// Offer begins when another node has fetched the subscriptions of a session. From then on, both
// nodes get its messages. So the next owner must learn the ID of each message that the session has
// got since, whether it has queued the message or not. A nil Offer is none.
type Offer struct {
	at   time.Time
	last uint64 // the number of the last entry at that time
	// failed has the publish sequences whose messages the session refuses, although it is offered.
	failed     sequence.Mark
	duplicates []session.ID
}

// NewOffer returns the Offer of a session whose last entry has a number.
func NewOffer(at time.Time, last uint64, failed sequence.Mark) *Offer {
	return &Offer{at: at, last: last, failed: failed}
}

// At returns when the Offer was made.
func (o *Offer) At() time.Time { return o.at }

// Failed returns the last mark of the publish sequences that had failed.
func (o *Offer) Failed() sequence.Mark { return o.failed }

// SetFailed is called when the session has refused a message.
func (o *Offer) SetFailed(failed sequence.Mark) {
	if o != nil {
		o.failed = failed
	}
}

// AddDuplicate records a message that was dropped because the session has had it.
func (o *Offer) AddDuplicate(id session.ID) { o.add(id, MaxDuplicates) }

// AddDrop records a message for which the session has no room. The next owner would queue it behind
// later ones [MQTT-4.6.0-5]. Drops fill only half of the record, since a flood would otherwise make
// the move begin again for ever.
func (o *Offer) AddDrop(id session.ID) { o.add(id, MaxDuplicates/2) }

func (o *Offer) add(id session.ID, most int) {
	if o != nil && len(o.duplicates) < most {
		o.duplicates = append(o.duplicates, id)
	}
}

// MustBeginAgain reports whether the next owner would miss the ID of a message: the record is full,
// or such a message has left memory. paged may be nil.
func (o *Offer) MustBeginAgain(paged *session.Paged) bool {
	if o == nil {
		return paged != nil
	}
	return len(o.duplicates) >= MaxDuplicates || paged != nil && paged.Through > o.last
}

// AppendDropped appends the IDs of AddDuplicate and AddDrop.
func (o *Offer) AppendDropped(b []byte) []byte {
	if o == nil {
		return codec.AppendUint(b, 0)
	}
	b = codec.AppendUint(b, uint64(len(o.duplicates)))
	for _, id := range o.duplicates {
		b = codec.AppendUint(codec.AppendUint(b, id.Origin), id.Number)
	}
	return b
}

// ReadDropped reads what AppendDropped has written.
func ReadDropped(r *codec.Reader) (ids []session.ID) {
	for range r.Count() {
		ids = append(ids, session.ID{Origin: r.Uint(), Number: r.Uint()})
	}
	return ids
}
