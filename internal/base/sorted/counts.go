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
	n += s.counts.Get(name).N
	if n > 0 {
		s.counts.Put(Count{name, n})
	} else {
		s.counts.Delete(name)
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
