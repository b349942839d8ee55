package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// MaxDuplicates limits the messages that an offer records. If it is reached, the move starts again.
const MaxDuplicates = 4096

// offer starts when another node has fetched the subscriptions of a session. From then on, both
// nodes get its messages. So the next owner must learn the ID of each message that the session has
// got since, whether it has queued the message or not. A nil offer is none.
type offer struct {
	at   time.Time
	last uint64 // the number of the last entry at that time
	// failed has the publish sequences whose messages the session refuses, although it is offered.
	failed     core.SequenceMark
	duplicates []core.ID
}

// setFailed is called when the session has refused a message.
func (o *offer) setFailed(failed core.SequenceMark) {
	if o != nil {
		o.failed = failed
	}
}

// addDuplicate records a message that was dropped because the session has had it.
func (o *offer) addDuplicate(id core.ID) { o.add(id, MaxDuplicates) }

// addDrop records a message for which the session has no space. The next owner would queue it
// behind later ones [MQTT-4.6.0-5]. Drops fill only half of the record, since a flood would
// otherwise make the move start again forever.
func (o *offer) addDrop(id core.ID) { o.add(id, MaxDuplicates/2) }

func (o *offer) add(id core.ID, most int) {
	if o != nil && len(o.duplicates) < most {
		o.duplicates = append(o.duplicates, id)
	}
}

// mustBeginAgain reports whether the next owner would miss the ID of a message: the record is full,
// or such a message has left memory. paged may be nil.
func (o *offer) mustBeginAgain(paged *core.Paged) bool {
	if o == nil {
		return paged != nil
	}
	return len(o.duplicates) >= MaxDuplicates || paged != nil && paged.Through > o.last
}

// appendDropped appends the IDs of addDuplicate and addDrop.
func (o *offer) appendDropped(b []byte) []byte {
	if o == nil {
		return codec.AppendUint(b, 0)
	}
	b = codec.AppendUint(b, uint64(len(o.duplicates)))
	for _, id := range o.duplicates {
		b = codec.AppendUint(codec.AppendUint(b, id.Origin), id.Number)
	}
	return b
}

// readDropped reads what appendDropped has written.
func readDropped(r *codec.Reader) (ids []core.ID) {
	for range r.Count() {
		ids = append(ids, core.ID{Origin: r.Uint(), Number: r.Uint()})
	}
	return ids
}
