package sharing

import "sync"

// MembersInternals are the private parts of Members.
type MembersInternals struct{ Mu *sync.Mutex }

// Internals is for tests only.
func (g *Members[T]) Internals() MembersInternals { return MembersInternals{&g.mu} }
