package engine

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/state/dedup"
	core "github.com/shoalmq/shoal/internal/state/session"
)

func TestSecondCopyOfAPagedGroupMessageIsRecognised(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(Config{})
		b.UsePaging(localPages{})
		b.cluster = &Cluster{b: b}
		s := &Session{b: b, limits: b.limits.Load()}
		s.place = &Place{s: s}
		s.initQueue()
		entry := func(number uint64, share string) *core.Entry {
			m := &core.Message{ID: core.ID{Origin: 9, Number: number}, TopicName: "t", QoS: 1}
			return &core.Entry{Msg: m, QoS: 1, Share: share, Redelivered: true}
		}
		const share = "$share/g/t"
		s.Visit(func() {
			require.True(t, s.queue.Push(*entry(1, share)))
			require.True(t, s.queue.PageOut(s.queue.Mark(), 0))
			require.False(t, s.queue.Has(entry(1, share).Msg.ID, share), "it has left memory")
			require.True(t, s.place.hasQueued(entry(1, share)))
			require.False(t, s.place.hasQueued(entry(2, share)))
			require.False(t, s.place.hasQueued(entry(1, "$share/other/t")))

			// The member redelivers the message, and its group may give it back.
			reserved := entry(1, share)
			reserved.Seq = s.queue.Last()
			s.queue.ReservePaged([]core.Entry{*reserved})
			require.False(t, s.place.hasQueued(entry(1, share)), "this entry is about to be deleted")
		})
		time.Sleep(dedup.RerouteTimeout)
		synctest.Wait()
		s.Visit(func() { require.Nil(t, s.place.transit().copies, "no copy can arrive any more") })
	})
}
