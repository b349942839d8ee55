package session

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/growth"
)

// silent is a Log that keeps nothing.
type silent struct{}

func (silent) Enqueued(*Entry)       {}
func (silent) Tenant() string        { return "" }
func (silent) Sent(*Entry)           {}
func (silent) PubRecReceived(*Entry) {}
func (silent) Ended(*Entry, Why)     {}
func (silent) Received(uint16)       {}
func (silent) Completed(uint16)      {}

// redelivered gives a session n messages of a shared group that others had before, and which may be
// there.
func redelivered(n int) func() {
	s := New(&Limits{QueuedMessages: n, QueuedBytes: 1 << 30}, silent{}, nil)
	return func() {
		for i := range n {
			m := &Message{ID: ID{Number: uint64(i)}}
			if s.Has(m.ID, "$share/g/t") || s.Has(m.ID, "") ||
				!s.Push(Entry{Msg: m, QoS: 1, Share: "$share/g/t"}) {
				panic("it is new")
			}
		}
	}
}

// reserveAll makes a session reserve n messages and commit all of them, the last one first.
func reserveAll(n int) func() {
	s := New(&Limits{QueuedMessages: n, QueuedBytes: 1 << 30}, silent{}, nil)
	m := &Message{TopicName: "t"}
	for range n {
		s.Push(Entry{Msg: m, QoS: 1, Share: "$share/g/t"})
	}
	return func() {
		reserved := s.Reserve(func(*Entry) bool { return true })
		for i := range reserved {
			s.RemoveReserved(reserved[len(reserved)-1-i].Seq)
		}
	}
}

func TestRedeliveredMessagesAreFoundWithoutSearching(t *testing.T) {
	growth.Linear(t, 400, redelivered)
}

func BenchmarkRedelivered(b *testing.B) {
	growth.Benchmark(b, 400, redelivered)
}

func TestReservedMessagesAreFoundWithoutSearching(t *testing.T) { growth.Linear(t, 400, reserveAll) }

func BenchmarkReserved(b *testing.B) {
	growth.Benchmark(b, 400, reserveAll)
}

func TestNothingIsCountedForAnEmptyQueue(t *testing.T) {
	s := New(&Limits{QueuedMessages: 9, QueuedBytes: 1 << 30}, silent{}, nil)
	handed := &Message{ID: ID{Number: 7}}
	require.False(t, s.Has(handed.ID, ""))
	s.Push(Entry{Msg: handed, QoS: 1})
	require.True(t, s.Has(handed.ID, ""))
	reserved := s.Reserve(func(*Entry) bool { return true })
	require.Nil(t, s.present)
	s.RemoveReserved(reserved[0].Seq)
	require.Empty(t, s.reserved)
}

// expiring gives a full queue of n messages n more. A message comes every 100 µs, and each one
// expires when the queue is just full.
func expiring(n int) func() {
	const pause = 100_000
	s := New(&Limits{QueuedMessages: n, QueuedBytes: 1 << 30}, silent{}, nil)
	now := int64(0)
	arrive := func() {
		for range n {
			now += pause
			m := &Message{TopicName: "t", Expires: now + int64(n)*pause}
			s.Expire(m, now)
			s.Push(Entry{Msg: m, QoS: 1})
		}
	}
	arrive()
	return arrive
}

func TestExpiredMessagesAreNotSearchedForEachTime(t *testing.T) { growth.Linear(t, 400, expiring) }
func BenchmarkExpiring(b *testing.B) {
	growth.Benchmark(b, 400, expiring)
}

// behindAnOpenMessage sends n messages to a client that answers the later half first. An older
// message stays unanswered, and those between have left the queue.
func behindAnOpenMessage(n int) func() {
	s := New(&Limits{QueuedMessages: 2 * n, QueuedBytes: 1 << 30}, silent{}, nil)
	entry := func(seq uint64) Entry {
		return Entry{Msg: new(Message), QoS: 1, Seq: seq, PacketID: idOf(seq), State: Sent}
	}
	s.Resume(entry(1))
	for i := range n {
		s.Resume(entry(uint64(1000 + i)))
	}
	return func() {
		for i := range n {
			if !s.PubAck(idOf(uint64(1000+(i+n/2)%n)), 0) {
				panic("it is in flight")
			}
		}
	}
}

func TestAnUnansweredMessageSlowsNoLaterAnswer(t *testing.T) {
	growth.Linear(t, 200, behindAnOpenMessage)
}

// afterAllIdentifiers sends n messages to a client that has left n others unanswered since one
// round of the packet identifiers. So the identifier of each new message is in use.
func afterAllIdentifiers(n int) func() {
	s := New(&Limits{QueuedMessages: 2 * n, QueuedBytes: 1 << 30}, silent{}, nil)
	for i := range uint64(n) {
		s.Resume(Entry{Msg: new(Message), QoS: 1, Seq: i + 1, PacketID: idOf(i + 1), State: Sent})
	}
	s.Skip(ids)
	for range n {
		s.PushUnlimited(Entry{Msg: new(Message), QoS: 1})
	}
	return func() {
		var given []uint16
		for i := range n {
			e := s.out.at(n + i)
			if !s.assign(e) {
				panic("there are free identifiers")
			}
			e.State = Sent
			s.sent++
			given = append(given, e.PacketID)
		}
		for _, id := range given {
			if !s.PubAck(id, 0) || s.PubAck(id, 0) {
				panic("each identifier is in use once")
			}
		}
		if s.Len() != n || s.out.at(0).Seq != 1 {
			panic("the old messages stay")
		}
	}
}

func TestIdentifiersInUseAreFoundWithoutSearching(t *testing.T) {
	growth.Linear(t, 10, afterAllIdentifiers)
}

// askForPages asks n times for a page while a page of n messages is in memory.
func askForPages(n int) func() {
	s := New(&Limits{QueuedMessages: 2 * n, QueuedBytes: 1 << 30, PageLen: n}, silent{}, nil)
	for range n {
		s.Resume(Entry{Msg: new(Message), QoS: 1})
	}
	s.ResumeRange(&Paged{From: uint64(n + 1), Through: uint64(n + 1), Len: 1})
	s.attached = true
	return func() {
		for range n {
			if s.WantsPage(0) {
				panic("the client has enough")
			}
		}
	}
}

func TestAnAnswerTakesNoPassOverThePage(t *testing.T) { growth.Linear(t, 20, askForPages) }

func TestReserveWithinVisitsNoOtherEntries(t *testing.T) {
	s := New(&Limits{QueuedMessages: 100, QueuedBytes: 1 << 30}, silent{}, nil)
	for range 100 {
		s.Push(Entry{Msg: new(Message), QoS: 1})
	}
	visit := func(first, last uint64) (numbers []uint64) {
		s.ReserveWithin(first, last, func(e *Entry) bool {
			numbers = append(numbers, e.Seq)
			return e.Seq == 51
		})
		return numbers
	}
	require.Equal(t, []uint64{50, 51, 52}, visit(50, 52))
	require.Equal(t, []uint64{50, 52}, visit(50, 52))
	require.Equal(t, []uint64{1}, visit(0, 1))
	require.Equal(t, []uint64{100}, visit(100, 200))
	require.Empty(t, visit(9, 3))
}
