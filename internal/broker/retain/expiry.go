package retain

import (
	"time"

	"github.com/shoalmq/shoal/internal/store/kv"
)

// ClockRetryInterval is the time until the next check of something that may have expired while the
// clock was not reliable.
const ClockRetryInterval = time.Second

// expireAt makes the message with a key expire. The caller holds mu.
func (s *Store) expireAt(at int64, key string) {
	at = max(at, 0)
	s.expiring.Add(at, key)
	if s.expiring.Next() == at {
		s.setTimer(time.Duration(at - s.now()))
	}
}

// setTimer makes expire run after d. The caller holds mu.
func (s *Store) setTimer(d time.Duration) {
	switch {
	case s.closed:
	case s.timer == nil:
		s.timer = time.AfterFunc(d, s.expire)
	default:
		s.timer.Reset(d)
	}
}

// expire removes the messages that have expired.
func (s *Store) expire() {
	for {
		topic, removed := s.removeFirstExpired()
		if !removed {
			return
		}
		if s.expired != nil {
			s.expired(topic)
		}
	}
}

// removeFirstExpired removes the message that expires first, or else sets the timer for it.
func (s *Store) removeFirstExpired() (topic string, removed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, key, found := s.expiring.First()
	if !found || s.closed {
		return "", false
	}
	if !s.clockReliable() {
		s.setTimer(ClockRetryInterval)
		return "", false
	}
	if left := time.Duration(at - s.now()); left > 0 {
		s.setTimer(left)
		return "", false
	}
	topic = topicOf(key)
	rec, _ := s.records.Delete(key)
	s.updateIndexes(key, false)
	s.release(topic, key, rec)
	if s.changed != nil {
		s.changed(s.decode(key, rec), nil)
	}
	if s.write != nil {
		s.write(kv.Op{Space: kv.SpaceRetained, Key: []byte(topic)})
	}
	return topic, true
}

// Stop ends the expiry of messages and the building of indexes when the broker shuts down.
func (s *Store) Stop() {
	s.indexes.stopBuilder()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	if s.timer != nil {
		s.timer.Stop()
	}
	if s.indexes.timer != nil {
		s.indexes.timer.Stop()
	}
}
