package quic

import (
	"sync"
	"time"

	"github.com/quic-go/quic-go"
)

// The idle timeout of QUIC is agreed in the handshake, before the client has told its Keep Alive.
// So the listener offers one that is longer than any Keep Alive, and applies the short one itself
// until the broker turns it off.

const (
	defaultIdleTimeout = time.Minute
	// longestSilence is more than one and a half times the largest Keep Alive.
	longestSilence = 28 * time.Hour
	// looks is how many times per defaultIdleTimeout a connection is checked.
	looks = 4
)

// silence closes a connection on which nothing arrives.
type silence struct {
	mu       sync.Mutex
	timer    *time.Timer // nil unless the connection is watched
	received uint64      // packets at the last look
	quiet    int         // looks since one has arrived
}

func (s *silence) watch(c *quic.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.timer = time.AfterFunc(defaultIdleTimeout/looks, func() {
		if s.look(c.ConnectionStats().PacketsReceived) {
			_ = c.CloseWithError(1, "idle timeout")
		}
	})
}

// look reports whether the timeout has passed.
func (s *silence) look(received uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.timer == nil {
		return false
	}
	s.quiet++
	if received != s.received {
		s.received = received
		s.quiet = 0
	}
	s.timer.Reset(defaultIdleTimeout / looks)
	return s.quiet >= looks
}

func (s *silence) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.timer != nil {
		s.timer.Stop()
		s.timer = nil
	}
}

// SetKeepAlive is called by the broker with false if the client has a Keep Alive of MQTT.
func (c *conn) SetKeepAlive(on bool) error {
	if !on {
		c.silence.stop()
	}
	return nil
}
