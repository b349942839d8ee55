package dedup

import (
	"fmt"
	"iter"
	"slices"

	"github.com/shoalmq/shoal/internal/state/session"
)

// Recipient is who gets a message: a persistent session, a shared group, or a topic whose retained
// message it becomes.
type Recipient struct {
	Kind RecipientKind
	Name string // the ClientID, "$share/{ShareName}/{filter}", or the TopicName
	// Filter is the TopicFilter by which a session gets the message, where a session gets it once
	// for each of its subscriptions.
	Filter string
	Seq    uint64 // the number of the session's entry, if all nodes know that
}

// GroupOf returns a shared group, "$share/{ShareName}/{filter}", as a Recipient.
func GroupOf(name string) Recipient { return Recipient{Kind: Group, Name: name} }

// ListWith returns the lists of broadcasts as the Recipient of a message. Its delivery lasts as
// long as the exchange of exactly that message.
func ListWith(id session.ID) Recipient {
	return Recipient{Kind: List, Name: fmt.Sprintf("%x-%x", id.Origin, id.Number)}
}

// RecipientKind is the kind of a Recipient.
type RecipientKind byte

// The kinds of recipients. They are part of snapshots.
const (
	Session RecipientKind = iota + 1
	Group
	Retained
	List // from level 9 on
)

// delivery records that a recipient has received the message of an exchange. One message may reach
// every session of the cluster, and one session may have messages of every publisher. So a delivery
// is found both by its exchange and by its session, without a search through all of them.
type delivery struct {
	Recipient
	ex         *exchange
	at         uint64    // when the exchange with the message began
	committed  bool      // all nodes know of the delivery
	local      bool      // this node gave the message to the recipient
	prev, next *delivery // other deliveries to the same session
}

// recipientID identifies a recipient. A session may have several deliveries of one message, by
// different filters or from different transmissions.
type recipientID struct {
	kind RecipientKind
	name string
}

func (r *Recipient) id() recipientID { return recipientID{r.Kind, r.Name} }

// deliveries are the deliveries of one exchange. Deliveries with the same recipientID are in the
// order in which they were added.
type deliveries struct {
	few  []*delivery // up to fewDeliveries, which are searched one after another
	many map[recipientID][]*delivery
}

// fewDeliveries is the number of deliveries up to which a list is faster than a map.
const fewDeliveries = 8

// of returns a list that contains all deliveries to a recipient, and perhaps others.
func (l *deliveries) of(id recipientID) []*delivery {
	if l.many == nil {
		return l.few
	}
	return l.many[id]
}

func (l *deliveries) len() int {
	if l.many == nil {
		return len(l.few)
	}
	return len(l.many)
}

// all returns all deliveries. The caller may remove the delivery that it was given last.
func (l *deliveries) all() iter.Seq[*delivery] {
	return func(yield func(*delivery) bool) {
		for _, d := range slices.Clone(l.few) {
			if !yield(d) {
				return
			}
		}
		for _, list := range l.many {
			for _, d := range slices.Clone(list) {
				if !yield(d) {
					return
				}
			}
		}
	}
}

func (l *deliveries) add(d *delivery) {
	if l.many == nil && len(l.few) < fewDeliveries {
		l.few = append(l.few, d)
		return
	}
	if l.many == nil {
		l.many = make(map[recipientID][]*delivery, 2*fewDeliveries)
		for _, f := range l.few {
			l.many[f.id()] = append(l.many[f.id()], f)
		}
		l.few = nil
	}
	l.many[d.id()] = append(l.many[d.id()], d)
}

func (l *deliveries) remove(d *delivery) {
	without := func(list []*delivery) []*delivery {
		if i := slices.Index(list, d); i >= 0 {
			return slices.Delete(list, i, i+1)
		}
		return list
	}
	if l.many == nil {
		l.few = without(l.few)
		return
	}
	id := d.id()
	l.many[id] = without(l.many[id])
	if len(l.many[id]) == 0 {
		delete(l.many, id)
	}
}

// covers reports whether d is a delivery to a recipient. A committed delivery to a session counts
// for all filters of the session.
func (d *delivery) covers(to Recipient) bool {
	return d.id() == to.id() && (d.Filter == to.Filter || d.committed)
}

// find returns the first delivery to a recipient, nil if there is none.
func (ex *exchange) find(to Recipient) *delivery {
	for _, d := range ex.deliveries.of(to.id()) {
		if d.covers(to) {
			return d
		}
	}
	return nil
}

// add adds a delivery to its exchange and its session. The caller holds x.mu.
func (x *Registry) add(d *delivery) {
	d.ex.deliveries.add(d)
	if d.Kind != Session {
		return
	}
	d.next = x.bySession[d.Name]
	if d.next != nil {
		d.next.prev = d
	}
	x.bySession[d.Name] = d
}

// remove removes a delivery. The caller holds x.mu.
func (x *Registry) remove(d *delivery) {
	d.ex.deliveries.remove(d)
	if d.Kind != Session {
		return
	}
	if d.next != nil {
		d.next.prev = d.prev
	}
	switch {
	case d.prev != nil:
		d.prev.next = d.next
	case d.next != nil:
		x.bySession[d.Name] = d.next
	default:
		delete(x.bySession, d.Name)
	}
}

// drop removes the deliveries of an exchange for which the function returns true. The caller holds
// x.mu.
func (x *Registry) drop(ex *exchange, which func(d *delivery) bool) {
	for d := range ex.deliveries.all() {
		if which(d) {
			x.remove(d)
		}
	}
}
