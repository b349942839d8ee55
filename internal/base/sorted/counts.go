package sorted

import "sync"

// Counts has a number above zero for each of its names. Any goroutine may call it.
type Counts struct {
	mu     sync.Mutex
	counts Set[Count]
}

// Count is a name with its number.
type Count struct {
	Name string
	N    int
}

// Key returns the name.
func (c Count) Key() string { return c.Name }

// Add adds n, which may be negative, to the number of a name.
func (s *Counts) Add(name string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch chunk, i, found := s.counts.find(name); {
	case found && s.counts.chunks[chunk][i].N+n > 0:
		s.counts.chunks[chunk][i].N += n
	case found:
		s.counts.deleteAt(chunk, i)
	case n > 0:
		s.counts.insertAt(chunk, i, Count{name, n})
	}
}

// Next returns the first name that is not less than first, if there is one.
func (s *Counts) Next(first string) Count {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.counts.From(first) {
		return c
	}
	return Count{}
}
