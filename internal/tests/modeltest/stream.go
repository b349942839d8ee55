package modeltest

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// Stream is the model of one stream, as docs/streams.md describes it. It keeps each message
// forever, and notes from when on the broker may have removed it. A Reader judges what one reader
// gets.
type Stream struct {
	histories map[string]*history // by tenant
	// kept is what the stream keeps at least.
	kept Settings
	// ages has the values of max-age that nodes have had, each with the time until which it may count.
	ages map[time.Duration]time.Time
}

// Settings are those of a stream on one node. Unlimited stands for a limit that is not set.
type Settings struct {
	Filters  []string
	MaxAge   time.Duration
	MaxBytes int64
}

// Unlimited is an age or a size that no script reaches.
const Unlimited = math.MaxInt64 / 4

// history has the messages of one tenant, in the order in which they were acknowledged.
type history struct {
	messages []*StreamMessage
	readers  []*Reader
	wasLost  bool
}

// StreamMessage is a message that was published for a stream.
type StreamMessage struct {
	Topic    string
	Size     int           // of the payload
	Lifetime time.Duration // the Message Expiry Interval, or 0
	IsLarge  bool          // it exceeds the Maximum Packet Size of a client that has one
	// The broker has taken it between Sent and Acknowledged.
	Sent, Acknowledged time.Time
	IsOptional         bool // the stream need not have stored it

	maxAge    time.Duration // the greatest that has been in force since it was sent
	removable time.Time     // from when on it may be gone, or zero
	position  uint64        // 0 until a reader has got it
}

const (
	// slack covers that the broker rounds times, and that packets take time.
	slack = time.Second
	// settingsLinger is how long the settings of a node may count after it has stopped.
	settingsLinger = 30 * time.Second
	// overhead is the most that a message counts beyond its payload.
	overhead = 128 + 64
)

// NewStream returns a stream without messages. Call SetNodes next.
func NewStream() *Stream {
	return &Stream{histories: make(map[string]*history), ages: make(map[time.Duration]time.Time)}
}

func (s *Stream) historyOf(tenant string) *history {
	if s.histories[tenant] == nil {
		s.histories[tenant] = new(history)
	}
	return s.histories[tenant]
}

// SetNodes gives the settings of the nodes that run for certain, and of all that may run. The stream
// keeps what any running node asks for. If none is certain, it keeps what all of them ask for.
func (s *Stream) SetNodes(certain, possible []Settings, now time.Time) {
	s.markRemovable(now)
	s.kept = Settings{}
	for _, node := range certain {
		s.kept.Filters = append(s.kept.Filters, node.Filters...)
		s.kept.MaxAge = max(s.kept.MaxAge, node.MaxAge)
		s.kept.MaxBytes = max(s.kept.MaxBytes, node.MaxBytes)
	}
	if len(certain) == 0 {
		s.kept = Settings{Filters: slices.Clone(possible[0].Filters), MaxAge: Unlimited, MaxBytes: Unlimited}
		for _, node := range possible {
			s.kept.Filters = slices.DeleteFunc(s.kept.Filters, func(f string) bool { return !slices.Contains(node.Filters, f) })
			s.kept.MaxAge = min(s.kept.MaxAge, node.MaxAge)
			s.kept.MaxBytes = min(s.kept.MaxBytes, node.MaxBytes)
		}
	}
	for age, until := range s.ages {
		if until.After(now.Add(settingsLinger)) {
			s.ages[age] = now.Add(settingsLinger)
		}
	}
	for _, node := range possible {
		s.ages[node.MaxAge] = now.Add(Unlimited)
	}
	for _, h := range s.histories {
		for _, m := range h.messages {
			m.maxAge = max(m.maxAge, s.longestAge(now))
		}
	}
	s.markRemovable(now)
}

func (s *Stream) longestAge(now time.Time) (longest time.Duration) {
	for age, until := range s.ages {
		if until.After(now) {
			longest = max(longest, age)
		}
	}
	return longest
}

// markRemovable notes which messages are beyond the limits.
func (s *Stream) markRemovable(now time.Time) {
	for _, h := range s.histories {
		room := s.kept.MaxBytes - s.kept.MaxBytes/64 // the broker removes a little more than it must
		for _, m := range slices.Backward(h.messages) {
			room -= int64(m.Size) + overhead
			if tooOld := m.Sent.Add(s.kept.MaxAge - slack); !tooOld.After(now) {
				m.setRemovable(tooOld)
			} else if room < 0 {
				m.setRemovable(now)
			}
		}
	}
}

func (m *StreamMessage) setRemovable(at time.Time) {
	if m.removable.IsZero() {
		m.removable = at
	}
}

func (m *StreamMessage) isRemovableAt(at time.Time) bool {
	return !m.removable.IsZero() && !m.removable.After(at)
}

// Len returns the number of messages of a tenant, which is also the number of the next one.
func (s *Stream) Len(tenant string) int { return len(s.historyOf(tenant).messages) }

// Published adds a message that the broker has acknowledged, or an optional one.
func (s *Stream) Published(tenant string, m StreamMessage) {
	m.maxAge = s.longestAge(m.Sent)
	m.IsOptional = m.IsOptional || !slices.ContainsFunc(s.kept.Filters, m.matches)
	h := s.historyOf(tenant)
	h.messages = append(h.messages, &m)
	s.markRemovable(m.Sent)
	for _, r := range h.readers {
		r.noteDenied()
	}
}

// Lose says that all messages may be gone. Of those since a time, no reader need be told.
func (s *Stream) Lose(now, unnoticedSince time.Time) {
	for _, h := range s.histories {
		h.wasLost = true
		for _, m := range h.messages {
			m.setRemovable(now)
			m.IsOptional = m.IsOptional || m.Acknowledged.After(unnoticedSince)
		}
	}
}

// Crash says that a node may have forgotten what readers have acknowledged.
func (s *Stream) Crash() {
	for _, h := range s.histories {
		for _, r := range h.readers {
			r.repeatsBelow = r.acknowledged.next
		}
	}
}

// setPosition checks that a message has one position, and that positions grow with the messages.
func (h *history) setPosition(number int, position uint64) error {
	m := h.messages[number]
	if m.position == position {
		return nil
	}
	if m.position != 0 {
		return fmt.Errorf("two positions: m%d had %d, and now has %d", number, m.position, position)
	}
	if other := slices.IndexFunc(h.messages, func(m *StreamMessage) bool { return m.position == position }); other >= 0 {
		return fmt.Errorf("position used twice: m%d and m%d have %d", other, number, position)
	}
	for i, other := range h.messages {
		if other.position != 0 && (i < number) != (other.position < position) {
			return fmt.Errorf("positions out of order: m%d has %d, and m%d has %d", i, other.position, number, position)
		}
	}
	m.position = position
	return nil
}
