package session

import (
	"fmt"
	"slices"
	"strings"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/shoalmq/shoal/packets"
)

// step does one thing at random to both.
func (m *model) step(t *rapid.T) {
	switch rapid.SampledFrom([]string{
		"push", "push", "push", "push", "ack", "ack", "ack", "rec", "comp", "stray", "detach",
		"attach", "attach", "drain", "drain", "time",
		"withdraw", "receive", "release", "restart",
	}).Draw(t, "step") {
	case "push":
		m.n++
		e := &modelEntry{
			name: fmt.Sprintf("%06d", m.n),
			qos:  packets.QoS(rapid.IntRange(1, 2).Draw(t, "QoS")),
		}
		size := rapid.SampledFrom([]int{0, 0, 30, 600, 5000}).Draw(t, "size")
		e.m = &Message{
			ID: ID{Number: uint64(m.n)}, TopicName: rapid.SampledFrom([]string{
				"t", "u",
				"v",
			}).Draw(t, "topic"), Payload: []byte(e.name + strings.Repeat("x", size)), QoS: 2,
		}
		if rapid.IntRange(0, 3).Draw(t, "expires") == 0 {
			e.m.Expires = m.now + int64(rapid.IntRange(0, 20).Draw(t, "in"))*second + 1
		}
		e.share = rapid.SampledFrom([]string{"", "g"}).Draw(t, "share")
		want := m.push(e)
		m.s.Expire(e.m, m.now)
		require.Equal(t, want, m.s.Push(Entry{Msg: e.m, QoS: e.qos, Share: e.share}))
	case "ack", "rec", "comp":
		m.acknowledge(t)
	case "stray":
		id := rapid.Uint16Range(1, 65535).Draw(t, "id")
		if m.find(id) == nil && m.on {
			require.False(t, m.s.PubAck(id, 0))
			require.False(t, m.s.PubComp(id))
		}
	case "detach":
		if m.on {
			m.desk.detach()
			m.on, m.outLen = false, 0
		}
	case "attach":
		m.connect(t)
	case "drain":
		m.sent()
		m.outLen = 0
	case "time":
		m.now += int64(rapid.IntRange(1, 10).Draw(t, "seconds")) * second
	case "withdraw":
		m.withdraw(t)
	case "receive":
		id := uint16(rapid.IntRange(1, 5).Draw(t, "id"))
		_, duplicate := m.s.Pending(id)
		require.Equal(t, slices.Contains(m.in, id), duplicate)
		if !duplicate {
			m.in = append(m.in, id)
		}
		m.s.Receive(id)
	case "release":
		id := uint16(rapid.IntRange(1, 5).Draw(t, "id"))
		require.Equal(t, slices.Contains(m.in, id), m.s.Release(id))
		m.in = slices.DeleteFunc(m.in, func(x uint16) bool { return x == id })
	case "restart":
		m.restart()
	}
	m.pump(t)
	m.check(t)
}

// acknowledge answers a message in flight on this connection with what comes next for it.
func (m *model) acknowledge(t *rapid.T) {
	var open []*modelEntry
	for _, e := range m.queue {
		if e.id != 0 && e.dealt {
			open = append(open, e)
		}
	}
	if !m.on || len(open) == 0 {
		return
	}
	e := rapid.SampledFrom(open).Draw(t, "message")
	code := rapid.SampledFrom([]packets.ReasonCode{0, 0, 0, packets.QuotaExceeded}).Draw(t, "code")
	why := Acknowledged
	if code.IsError() {
		why = Refused
	}
	switch {
	case e.qos == 1:
		require.True(t, m.s.PubAck(e.id, code))
		m.end(e, why)
	case e.state == Released && code == 0:
		require.True(t, m.s.PubComp(e.id))
		m.end(e, Acknowledged)
	case code.IsError():
		before := m.out.Len()
		m.s.PubRec(&m.out, e.id, code)
		require.Equal(t, before, m.out.Len())
		if e.state == Sent {
			m.end(e, Refused)
		}
	default:
		m.s.PubRec(&m.out, e.id, 0)
		got := m.peek()
		require.Len(t, got, 1)
		require.Equal(t, e.id, got[0].(*packets.PubRel).PacketID)
		m.outLen = m.out.Len()
		e.state = Released
	}
}

func (m *model) connect(t *rapid.T) {
	if m.on {
		m.desk.detach()
	}
	m.conn = Conn{
		Version: rapid.SampledFrom([]packets.Version{
			packets.V31, packets.V311,
			packets.V5,
		}).Draw(t, "version"),
		ReceiveMaximum:    rapid.SampledFrom([]int{1, 2, 5, 1024}).Draw(t, "receive maximum"),
		MaximumPacketSize: rapid.SampledFrom([]int{0, 0, 2000}).Draw(t, "maximum packet size"),
	}
	if m.conn.Version == packets.V5 {
		m.conn.TopicAliasMaximum = rapid.SampledFrom([]uint16{0, 1, 10}).Draw(t,
			"topic alias maximum")
	}
	m.on, m.outLen, m.aliases, m.v = true, 0, make(map[uint16]string), m.conn.Version
	var released []uint16
	for _, e := range m.queue {
		e.dealt, e.counted = false, false
		if e.state == Released {
			released = append(released, e.id)
		}
	}
	m.s.Attach(m.conn)
	require.Equal(t, released, m.s.Released())
}

func (m *model) withdraw(t *rapid.T) {
	chosen := func(share string, s State) bool { return share == "g" && s != Released }
	var want, got []string
	m.queue = slices.DeleteFunc(m.queue, func(e *modelEntry) bool {
		if chosen(e.share, e.state) {
			want = append(want, e.name)
			return true
		}
		return false
	})
	lent := m.s.Reserve(func(e *Entry) bool { return chosen(e.Share, e.State) })
	for _, e := range lent {
		got = append(got, string(e.Msg.Payload[:6]))
	}
	for left, given := len(lent), make(map[int]bool); left > 0; {
		i := rapid.IntRange(0, len(lent)-1).Draw(t, "given")
		if !given[i] {
			given[i] = true
			left--
			m.ended = append(m.ended, fmt.Sprintf("%v %s", Withdrawn, got[i]))
		}
		m.s.CommitReserved(lent[i].Seq)
		require.Equal(t, left, m.s.Reserved())
		kept := 0
		m.s.EachStored(func(*Entry) { kept++ })
		require.Equal(t, len(m.queue)+left, kept)
	}
	require.Equal(t, want, got)
}

// restart stores the session and makes it anew of what was stored.
func (m *model) restart() {
	var stored []Entry
	m.s.Entries(func(e *Entry) { stored = append(stored, *e) })
	received := m.s.Unreleased()
	m.s = New(m.limits, m.log, new(Rings))
	m.out.Reset()
	m.on, m.outLen = false, 0
	for _, e := range stored {
		m.s.Resume(e)
	}
	for _, id := range received {
		m.s.ResumeReceived(id)
	}
}
