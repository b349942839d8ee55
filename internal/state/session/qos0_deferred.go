package session

// QoS0Deferred has the messages that wait for a check of permissions or for an interceptor. It
// numbers them in Entry.Seq. The zero value is empty, and has the size of a pointer.
type QoS0Deferred struct {
	l *numberedQoS0 // nil until a message has waited
}

type numberedQoS0 struct {
	entries []Entry
	seq     uint64
	bytes   int
}

// All returns the messages in their order.
func (d *QoS0Deferred) All() []Entry {
	if d.l == nil {
		return nil
	}
	return d.l.entries
}

// Bytes returns the cost of the messages.
func (d *QoS0Deferred) Bytes() int {
	if d.l == nil {
		return 0
	}
	return d.l.bytes
}

// Push adds a message.
func (d *QoS0Deferred) Push(e Entry) {
	if d.l == nil {
		d.l = new(numberedQoS0)
	}
	d.l.seq++
	e.Seq = d.l.seq
	d.l.entries = append(d.l.entries, e)
	d.l.bytes += e.Msg.Cost()
}

// Take removes the first message if it has a number. It returns false if DropIf was faster.
func (d *QoS0Deferred) Take(seq uint64) bool {
	l := d.l
	if len(d.All()) == 0 || l.entries[0].Seq != seq {
		return false
	}
	l.bytes -= l.entries[0].Msg.Cost()
	l.entries[0] = Entry{}
	l.entries = l.entries[1:]
	return true
}

// DropIf removes the messages for which drop returns true.
func (d *QoS0Deferred) DropIf(drop func(*Entry) bool) {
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
