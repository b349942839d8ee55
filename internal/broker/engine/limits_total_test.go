package engine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/limits"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// Messages that arrive while a flush is due are counted by that flush, or when the client leaves
// before it.
func TestQueuedBytesCatchUp(t *testing.T) {
	for name, then := range map[string]func(s *Session){
		"flush": func(s *Session) { s.sendQueuedNow(0) },
		"leave": func(s *Session) { s.takeConn() },
	} {
		b := New(Config{})
		s := b.newSession("client")
		m := &core.Message{TopicName: "t", QoS: 1}
		s.countInQuota()
		s.conn = &Conn{b: b, s: s, limits: s.limits}
		s.setOnline(true)
		s.conn.sendDue.Store(true)
		require.True(t, s.queue.Push(core.Entry{Msg: m, QoS: 1}))
		s.Visit(func() { then(s) })
		require.EqualValues(t, m.Cost(), b.totals.Whole.Used(limits.QueuedBytes), name)
	}
}

// The next owner of a session must learn which messages a shared limit has dropped since the offer.
// It would queue them behind later ones otherwise [MQTT-4.6.0-5].
func TestDropAtASharedLimitMovesWithTheSession(t *testing.T) {
	b := New(Config{Totals: limits.Total{QueuedBytes: 1000}})
	require.NoError(t, b.Start(t.Context()))
	defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
	s := b.newSession("client")
	s.countInQuota()
	s.place = &Place{s: s}
	s.place.ensureTransit().offered = new(offer)
	batch := b.NewBatch()
	defer batch.Release()
	m := &core.Message{
		ID: MsgID{Origin: 4, Number: 1}, TopicName: "t", QoS: 1, Payload: make([]byte, 3000),
	}
	admitted, _ := s.admit(batch, &core.Entry{Msg: m, QoS: 1})
	require.False(t, admitted)
	require.Equal(t, []MsgID{m.ID}, readDropped(codec.NewReader(s.place.transit().offered.appendDropped(nil))))
}
