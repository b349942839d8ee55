package engine

import (
	"cmp"
	"maps"
	"slices"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/packets"
)

// distribution sends messages that have come back from lost nodes to the heirs.
type distribution struct {
	n        *forwarder
	messages []strayed
	next     map[string]*outgoing // by node
	own      []returnedMessage    // for sessions that this node inherits
	ended    []ending
}

// strayed is a message that has come back.
type strayed struct {
	number uint64 // of its ID, or 0 if another node has routed it first
	record []byte
	wait   *acceptance
	o      *outgoing
	heirs  []string
	lost   uint64 // when its node was lost
}

// ending is a message that needs no heir, or has none.
type ending struct {
	wait *acceptance
	code packets.ReasonCode
}

// reroutedBatch is the size in bytes above which a batch for an heir is complete.
const reroutedBatch = 256 << 10

// distribute sends the messages in the order in which this node had routed them. The caller holds
// n.rerouting.steps.
func (d *distribution) distribute(list []returned) {
	for i := range list {
		d.read(list[i].from, list[i].o)
	}
	slices.SortStableFunc(d.messages, func(a, b strayed) int {
		return cmp.Compare(a.number, b.number)
	})
	sc := d.n.b.scratch()
	defer sc.release()
	for i := range d.messages {
		d.toHeirs(sc, &d.messages[i])
	}
	for _, to := range slices.Sorted(maps.Keys(d.next)) {
		d.n.peer(to).forward(d.next[to])
	}
}

// read finds the messages of a batch, and their heirs.
func (d *distribution) read(from *peerQueue, o *outgoing) {
	heirs, lost := d.n.state.HeirsOf(from.node, o.chosen)
	_, rd, err := openBatch(o.buf)
	switch {
	case d.n.life.Err() != nil || err != nil: // this node has encoded it, so it is valid
		d.end(o.waits, packets.ServerShuttingDown)
		return
	case d.n.isOver(o) || len(heirs) == 0:
		d.end(o.waits, packets.ServerUnavailable)
		return
	}
	for i := 0; rd.More(); {
		var f forwarded
		rest := rd.Rest()
		f.read(rd, 0)
		if rd.Err() != nil {
			break
		}
		if !isAwaited(f.p.QoS, f.origin) {
			continue
		}
		m := strayed{
			record: rest[:len(rest)-len(rd.Rest())], wait: o.waits[i], o: o, heirs: heirs,
			lost: lost,
		}
		i++
		if f.id.Origin == d.n.b.origin {
			m.number = f.id.Number
		}
		if f.p.QoS == 0 || f.isGroupsOnly() {
			// Only another member of the group may get it; see repick.
			d.end([]*acceptance{m.wait}, packets.Success)
			continue
		}
		d.messages = append(d.messages, m)
	}
}

func (d *distribution) end(waits []*acceptance, code packets.ReasonCode) {
	for _, a := range waits {
		d.ended = append(d.ended, ending{a, code})
	}
}

// toHeirs adds a message to the next batch for each heir.
func (d *distribution) toHeirs(sc *scratch, m *strayed) {
	n := d.n
	var f forwarded
	f.read(codec.NewReader(m.record), sc.nano)
	broken := n.broken.Has(f.series)
	if broken {
		// The lost node may have refused the message for a session that has moved away since.
		m.wait.fail(packets.ServerUnavailable)
	}
	sessions := inheritance{
		inherited: m.lost, sent: m.o.chosen, hadBy: n.unaccepted.sessionsWith(f.id),
		firstBatch: cmp.Or(f.firstBatch, serialOf(m.o.buf).Number),
	}
	if f.inherited != 0 {
		sessions.inherited, sessions.sent = f.inherited, f.sent
	}
	r := &sc.r
	r.beginReturned(&f, sessions, broken, sc.nano)
	for range len(m.heirs) - 1 {
		m.wait.add()
	}
	for _, to := range m.heirs {
		if to == n.name() {
			d.own = append(d.own, returnedMessage{
				msg: r.message(), series: f.series, to: sessions, wait: m.wait,
			})
			continue
		}
		o := d.next[to]
		if o != nil && len(o.buf) > reroutedBatch {
			n.peer(to).forward(o)
			o = nil
		}
		if o == nil {
			o = &outgoing{buf: newBatch(), chosen: n.begunStep()}
			d.next[to] = o
		}
		o.buf = appendForward(o.buf, r, nil)
		o.waits = append(o.waits, m.wait)
		o.remember(n, r)
	}
}

// finish does what must not be done while the caller holds n.rerouting.steps.
func (d *distribution) finish() {
	for i := range d.own {
		d.n.failover.holdReturned(d.own[i])
	}
	for _, e := range d.ended {
		e.wait.finish(e.code)
	}
}
