package admin

import (
	"net/http"
	"sync"
)

// looking says how a long request looks at the traffic. The zero value is for those that do some
// work, such as a backup or a drain.
type looking byte

const (
	watching looking = iota + 1
	tracing
)

// longRequests counts the requests without a timeout. Each kind has its own places for each role,
// so that looking keeps no operator from working, and readers keep none from looking.
type longRequests struct {
	mu      sync.Mutex
	running map[longKind]int
}

type longKind struct {
	looks looking
	role  Role
}

const (
	maxLong = 16
	// maxReadTraces leaves operators some of the 8 traces of a cluster, with readers on three
	// nodes.
	maxReadTraces = 2
)

// enter takes a place, or returns the error for the response.
func (l *longRequests) enter(looks looking, role Role) (leave func(), err error) {
	kind := longKind{looks, role}
	most := maxLong
	if kind == (longKind{tracing, RoleRead}) {
		most = maxReadTraces
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running[kind] >= most {
		return nil, failf(http.StatusTooManyRequests, "this node already runs %d %s for the role %s; "+
			"end one of them", most, [...]string{"long requests", "watches", "traces"}[looks], role)
	}
	if l.running == nil {
		l.running = make(map[longKind]int)
	}
	l.running[kind]++
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.running[kind]--
	}, nil
}
