package fsm

import (
	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/session"
)

// decoder reads what an Encoder wrote. The zero decoder with a Reader is ready for use.
type decoder struct {
	r       *codec.Reader
	msgs    []*session.Message
	changes Changes // result of next, which reuses its slices and maps
	meta    Meta
}

// entry reads an entry. It copies the message, since the State must not keep memory of the command.
func (d *decoder) entry() session.Entry {
	e := record.ReadEntryHead(d.r)
	at := d.r.Uint()
	switch {
	case at == 0:
		e.Msg = record.ReadMessage(d.r)
		e.Msg.Payload = append([]byte(nil), e.Msg.Payload...)
		d.msgs = append(d.msgs, e.Msg)
	case at <= uint64(len(d.msgs)):
		e.Msg = d.msgs[at-1]
	default:
		d.r.Fail()
		e.Msg = new(session.Message)
	}
	return e
}

// next reads the Changes of one session. It returns false at the end, or if they are malformed.
func (d *decoder) next() bool {
	r, c := d.r, &d.changes
	if !r.More() {
		return false
	}
	clear(c.Subscriptions)
	clear(c.Received)
	*c = Changes{
		ClientID: r.String(), Epoch: r.Uint(), Subscriptions: c.Subscriptions, Received: c.Received,
		Entries: c.Entries[:0], Odd: c.Odd[:0], Released: c.Released[:0], Ended: c.Ended[:0],
	}
	has := r.Byte()
	c.Forget = has&hasForget != 0
	if has&hasOver != 0 {
		c.Over = r.Uint()
	}
	if has&hasMeta != 0 {
		d.meta = Meta{Expiry: r.Uint32(), DisconnectedAt: int64(r.Uint())}
		c.Meta = &d.meta
	}
	if has&hasCreator != 0 {
		d.meta.Creator = ReadCreator(r)
	}
	if has&hasSubscriptions != 0 {
		d.subscriptions()
	}
	if has&hasEntries != 0 {
		for range r.Count() {
			c.Entries = append(c.Entries, d.entry())
		}
	}
	if has&hasProgress != 0 {
		c.Sent = r.Uint()
		for range r.Count() {
			c.Odd = append(c.Odd, session.Entry{Seq: r.Uint(), PacketID: uint16(r.Uint())})
		}
		c.Released, c.Ended = readNumbers(c.Released, r), readNumbers(c.Ended, r)
	}
	if has&hasReceived != 0 {
		d.received()
	}
	return r.Err() == nil
}

func (d *decoder) subscriptions() {
	if d.changes.Subscriptions == nil {
		d.changes.Subscriptions = make(map[string][]byte)
	}
	for range d.r.Count() {
		d.changes.Subscriptions[d.r.String()] = d.r.Bytes()
	}
}

func (d *decoder) received() {
	if d.changes.Received == nil {
		d.changes.Received = make(map[uint16]Identifier)
	}
	for range d.r.Count() {
		id := uint16(d.r.Uint())
		d.changes.Received[id] = Identifier{Taken: d.r.Bool(), Time: d.r.Uint()}
	}
}

// readNumbers appends what appendNumbers wrote to ns.
func readNumbers(ns []uint64, r *codec.Reader) []uint64 {
	last := uint64(0)
	for range r.Count() {
		last += r.Uint()
		ns = append(ns, last)
	}
	return ns
}
