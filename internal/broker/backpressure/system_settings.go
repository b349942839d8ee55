package backpressure

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/state/naming"
)

// SystemSettings has what the application has said about the queues of this node. Its methods may
// be called concurrently, and with the lock of a session held. After a change, each SystemLimit
// needs Review.
type SystemSettings struct {
	names   atomic.Pointer[Names] // the clients and groups among refusing
	streams atomic.Pointer[map[string]int]
	// hasTenants is set from the first tenant on. Only then is it worth reading a stored queue.
	hasTenants atomic.Bool

	mu       sync.Mutex
	bridges  []string
	refusing []string
	dropping []string
	// undeclared has the ClientIDs of the subscriptions that no node declares any more.
	undeclared map[string]bool
}

// SetBridges names the bridges, and the dead letters that have naming.SubscriptionLetters.
func (s *SystemSettings) SetBridges(names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bridges = slices.Clone(names)
}

// SetRefusing names the clients and groups whose full queues refuse messages, and the bridges and
// subscriptions whose full queues do not. It reports whether a client is or was protected.
func (s *SystemSettings) SetRefusing(names, dropping []string) (concernsClients bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refusing, s.dropping = slices.Clone(names), slices.Clone(dropping)
	now := parseNames(names)
	return s.names.Swap(now) != nil || now != nil
}

// Refusing returns copies of the arguments of SetRefusing.
func (s *SystemSettings) Refusing() (names, dropping []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.refusing), slices.Clone(s.dropping)
}

// Names returns the protected clients and groups.
func (s *SystemSettings) Names() *Names { return s.names.Load() }

// SetStreams names the streams, each with the size at which its queue refuses messages.
func (s *SystemSettings) SetStreams(room map[string]int) { s.streams.Store(&room) }

// HasStreams reports whether SetStreams was called.
func (s *SystemSettings) HasStreams() bool { return s.streams.Load() != nil }

// StreamRoom returns the size of SetStreams, or 0 unless a ClientID is that of such a stream.
func (s *SystemSettings) StreamRoom(clientID string) int {
	stream, _, _ := naming.SplitStreamID(clientID)
	if room := s.streams.Load(); room != nil {
		return (*room)[stream]
	}
	return 0
}

// SawTenant lets the queues count the stored messages of tenants from now on.
func (s *SystemSettings) SawTenant() { s.hasTenants.Store(true) }

// Declares reports whether this node declares the subscription with a reserved ClientID.
func (s *SystemSettings) Declares(clientID string) bool {
	_, name := naming.SplitSystemID(clientID)
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Contains(s.bridges, naming.SubscriptionLetters+name)
}

// SetUndeclared says whether a subscription was declared once, and no node declares it any more.
func (s *SystemSettings) SetUndeclared(clientID string, isUndeclared bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !isUndeclared {
		delete(s.undeclared, clientID)
		return
	}
	if s.undeclared == nil {
		s.undeclared = make(map[string]bool)
	}
	s.undeclared[clientID] = true
}

// IsRemoved reports whether a reserved ClientID is of a bridge or a stream that this node lacks, or
// of a subscription that is undeclared.
func (s *SystemSettings) IsRemoved(clientID string) bool {
	kind, name := naming.SplitSystemID(clientID)
	if kind == naming.KindStream {
		return s.StreamRoom(clientID) == 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if kind == naming.KindSubscription {
		return s.undeclared[clientID]
	}
	return !slices.Contains(s.bridges, name)
}

// refuses reports whether the full queue with a reserved ClientID refuses messages.
func (s *SystemSettings) refuses(clientID string) bool {
	kind, name := naming.SplitSystemID(clientID)
	s.mu.Lock()
	defer s.mu.Unlock()
	return kind == naming.KindStream ||
		kind != naming.KindDeadLetters && !slices.Contains(s.dropping, name)
}
