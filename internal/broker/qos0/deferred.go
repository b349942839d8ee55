package qos0

import "github.com/shoalmq/shoal/internal/state/session"

// Deferred has the messages that wait for a check of rights or for an interceptor. It numbers them
// in Entry.Seq. The zero value is empty, and has the size of a pointer.
type Deferred struct {
	l *numbered // nil until a message has waited
}

type numbered struct {
	entries []session.Entry
	seq     uint64
	bytes   int
}

// All returns the messages in their order.
func (d *Deferred) All() []session.Entry {
	if d.l == nil {
		return nil
	}
	return d.l.entries
}

// Bytes returns the cost of the messages.
func (d *Deferred) Bytes() int {
	if d.l == nil {
		return 0
	}
	return d.l.bytes
}

// Push adds a message.
func (d *Deferred) Push(e session.Entry) {
	if d.l == nil {
		d.l = new(numbered)
	}
	d.l.seq++
	e.Seq = d.l.seq
	d.l.entries = append(d.l.entries, e)
	d.l.bytes += e.Msg.Cost()
}

// Take removes the first message if it has a number. It returns false if DropIf was faster.
func (d *Deferred) Take(seq uint64) bool {
	l := d.l
	if len(d.All()) == 0 || l.entries[0].Seq != seq {
		return false
	}
	l.bytes -= l.entries[0].Msg.Cost()
	l.entries[0] = session.Entry{}
	l.entries = l.entries[1:]
	return true
}

// DropIf removes the messages for which drop returns true.
func (d *Deferred) DropIf(drop func(*session.Entry) bool) {
	l := d.l
	if l == nil {
		return
	}
	stay := l.entries[:0]
	for i := range l.entries {
		if e := &l.entries[i]; drop(e) {
			l.bytes -= e.Msg.Cost()
		} else {
			stay = append(stay, *e)
		}
	}
	clear(l.entries[len(stay):])
	l.entries = stay
}
