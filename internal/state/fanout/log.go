package fanout

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/sorted"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/topics"
)

// Log has the broadcasts of one node. It has no lock. The zero Log is empty.
type Log struct {
	topics sorted.Set[*topic]
	copies map[session.ID][]*Broadcast
	// lastUnordered is the greatest number of a broadcast that is rerouted or repeats another.
	lastUnordered uint64
}

// topic has the broadcasts with one TopicName, by their numbers.
type topic struct {
	name       string
	broadcasts []*Broadcast
}

func (t *topic) Key() string { return t.name }

// after returns the index of the first broadcast after a position.
func (t *topic) after(position uint64) int {
	i, _ := slices.BinarySearchFunc(t.broadcasts, position+1, func(b *Broadcast, n uint64) int {
		return cmp.Compare(b.Number, n)
	})
	return i
}

// Len returns the number of messages.
func (l *Log) Len() int { return len(l.copies) }

// Copies returns the broadcasts of a message. The caller must not change them. l may be nil.
func (l *Log) Copies(id session.ID) []*Broadcast {
	if l == nil {
		return nil
	}
	return l.copies[id]
}

// Add adds a broadcast, unless the list has it already.
func (l *Log) Add(b *Broadcast) {
	copies := l.copies[b.Msg.ID]
	if slices.ContainsFunc(copies, func(other *Broadcast) bool { return other.Key == b.Key }) {
		return
	}
	if l.copies == nil {
		l.copies = make(map[session.ID][]*Broadcast)
	}
	l.copies[b.Msg.ID] = append(copies, b)
	if b.ReroutedAt != 0 || b.Repeats != (session.ID{}) {
		l.lastUnordered = max(l.lastUnordered, b.Number)
	}
	t := l.topics.Get(b.Msg.TopicName)
	if t == nil {
		// The name of the message shares its memory with the payload.
		t = &topic{name: strings.Clone(b.Msg.TopicName)}
		l.topics.Put(t)
	}
	t.broadcasts = slices.Insert(t.broadcasts, t.after(b.Number), b)
}

// Remove removes a broadcast, if the list has it.
func (l *Log) Remove(id session.ID, key Key) {
	copies := l.copies[id]
	at := slices.IndexFunc(copies, func(b *Broadcast) bool { return b.Key == key })
	if at < 0 {
		return
	}
	b := copies[at]
	l.copies[id] = slices.Concat(copies[:at], copies[at+1:])
	if len(copies) == 1 {
		delete(l.copies, id)
	}
	t := l.topics.Get(b.Msg.TopicName)
	t.remove(b)
	if len(t.broadcasts) == 0 {
		l.topics.Delete(t.name)
	}
}

// remove moves the shorter side of the rest, since broadcasts mostly leave near the front.
func (t *topic) remove(b *Broadcast) {
	at := t.after(b.Number - 1)
	at += slices.Index(t.broadcasts[at:], b)
	if at > len(t.broadcasts)/2 {
		t.broadcasts = slices.Delete(t.broadcasts, at, at+1)
		return
	}
	copy(t.broadcasts[1:], t.broadcasts[:at])
	t.broadcasts[0] = nil
	t.broadcasts = t.broadcasts[1:]
}

// All returns the broadcasts, by topic and then by number. l may be nil.
func (l *Log) All() (all []*Broadcast) {
	if l != nil {
		for t := range l.topics.All() {
			all = append(all, t.broadcasts...)
		}
	}
	return all
}

// Inherit adds the list of a node that has failed at a membership index. failed may be nil.
func (l *Log) Inherit(failed *Log, index uint64) {
	for _, b := range failed.All() {
		inherited := *b
		inherited.FailedAt = cmp.Or(b.FailedAt, index)
		l.Add(&inherited)
	}
}

// Matching returns the topics that match a filter, each with its broadcasts after a position. It
// leaves out the topics without any.
func (l *Log) Matching(filter string, position uint64) iter.Seq2[string, []*Broadcast] {
	return func(yield func(string, []*Broadcast) bool) {
		prefix := filter
		if wildcard := strings.IndexAny(filter, "+#"); wildcard >= 0 {
			prefix = strings.TrimSuffix(filter[:wildcard], "/") // "a/#" matches "a" [MQTT-4.7.1-2]
		}
		for t := range l.topics.From(prefix) {
			if !strings.HasPrefix(t.name, prefix) || prefix == filter && t.name != filter {
				return
			}
			later := t.broadcasts[t.after(position):]
			if len(later) > 0 && topics.Match(filter, t.name) && !yield(t.name, later) {
				return
			}
		}
	}
}

// Cut returns the first number from through on at which a session may stop to take broadcasts. It
// must see those that are rerouted or repeat another together with all earlier ones.
func (l *Log) Cut(position, through uint64) uint64 {
	if position < l.lastUnordered {
		return max(through, l.lastUnordered)
	}
	return through
}

// Reader is a session that asks what it has missed.
type Reader struct {
	ClientID  string
	Filters   []string
	Failovers []uint64 // see Broadcast.Addresses
	Position  uint64
	Through   uint64 // the last number that it wants; see Log.Cut
	// Queued is the position up to which the messages are in its queue. That is less than Position
	// while the session collects messages. It must then see each copy, to find their order.
	Queued uint64
}

// Missed returns one broadcast for each message that a session has missed, in the order of
// delivery.
func (l *Log) Missed(r *Reader) (missed []*Broadcast) {
	isQueued := func(b *Broadcast) bool { return b.Number <= r.Queued && b.Addresses(r.Failovers) }
	for _, filter := range r.Filters {
		for _, later := range l.Matching(filter, r.Position) {
			for _, b := range later {
				if b.Number > r.Through {
					break
				}
				if b.Addresses(r.Failovers) && !slices.ContainsFunc(l.copies[b.Msg.ID], isQueued) {
					missed = append(missed, b)
				}
			}
		}
	}
	slices.SortFunc(missed, inOrderOfDelivery)
	had := make(map[session.ID]bool, len(missed))
	return slices.DeleteFunc(missed, func(b *Broadcast) bool {
		isFirst := !had[b.Original()]
		had[b.Original()] = true
		return !isFirst || b.excepts(r.ClientID)
	})
}

// inOrderOfDelivery follows the nodes that a session has had. On each of them, a rerouted message
// comes first: later ones of its publisher may have arrived before it [MQTT-4.6.0-5].
func inOrderOfDelivery(a, b *Broadcast) int {
	return cmp.Or(
		cmp.Compare(a.FailedAt-1, b.FailedAt-1), // 0 becomes the greatest
		cmp.Compare(min(b.ReroutedAt, 1), min(a.ReroutedAt, 1)),
		cmp.Compare(a.Number, b.Number),
	)
}
