package monitor

import (
	"container/list"
	"sync"
)

// maxHistoryBytes limits each of the two lists of Histories. It is enough for about 8,000 clients.
const maxHistoryBytes = 4 << 20

// Histories has the History of the ClientIDs whose sessions have left a node last. The zero value
// is ready for use. Its methods may be called concurrently.
type Histories struct {
	mu   sync.Mutex
	byID map[string]*list.Element
	// Those that have lost messages are apart, so that clients which come and go do not push them
	// out.
	lost, others historyList
}

type historyList struct {
	entries list.List // of *historyEntry, the oldest first
	bytes   int
}

type historyEntry struct {
	History
	clientID string
	in       *historyList
	bytes    int
}

// Add merges h into the History of a ClientID, and forgets the oldest ones if there are too many.
func (s *Histories) Add(clientID string, h *History) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID == nil {
		s.byID = make(map[string]*list.Element)
	}
	e := &historyEntry{clientID: clientID, in: &s.others}
	if old := s.byID[clientID]; old != nil {
		e.History = s.remove(old).History
	}
	e.Merge(h)
	e.End = h.End
	if len(e.Drops) > 0 || e.End != nil && e.End.Client.Queued > 0 {
		e.in = &s.lost
	}
	e.bytes = e.size()
	s.byID[clientID] = e.in.entries.PushBack(e)
	for e.in.bytes += e.bytes; e.in.bytes > maxHistoryBytes; {
		s.remove(e.in.entries.Front())
	}
}

func (s *Histories) remove(element *list.Element) *historyEntry {
	e, _ := element.Value.(*historyEntry)
	e.in.entries.Remove(element)
	e.in.bytes -= e.bytes
	delete(s.byID, e.clientID)
	return e
}

// size estimates the memory of the entry.
func (e *historyEntry) size() int {
	n := 500 + len(e.clientID)
	for i := range e.Drops {
		n += 64 + len(e.Drops[i].LastTopic)
	}
	if end := e.End; end != nil {
		n += len(end.Client.User) + len(end.Client.Address) + len(end.DisconnectReason)
		for i := range end.Refused {
			n += 64 + len(end.Refused[i].TopicFilter) + len(end.Refused[i].Reason)
		}
	}
	return n
}

// Get returns the History of a ClientID, which the caller must not change.
func (s *Histories) Get(clientID string) (h History, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if element := s.byID[clientID]; element != nil {
		e, _ := element.Value.(*historyEntry)
		return e.History, true
	}
	return h, false
}

// AddDropped adds the number of dropped messages of each ClientID that has some to sums.
func (s *Histories) AddDropped(sums map[string]uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for element := s.lost.entries.Front(); element != nil; element = element.Next() {
		if e, _ := element.Value.(*historyEntry); len(e.Drops) > 0 {
			sums[e.clientID] += TotalDrops(e.Drops)
		}
	}
}
