package engine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/broker/quota"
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
		then(s)
		require.EqualValues(t, m.Cost(), b.totals.Whole.Used(quota.QueuedBytes), name)
	}
}
