package engine

import (
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// moveTurns limits how many sessions move here from one node at the same time. After the loss of a
// node, tens of thousands of clients connect at once, and each move needs about a dozen requests.
// If all moves went on at the same time, each would take as long as all together, so none would be
// complete before its CONNECT times out, and the clients would begin again and again. Each node has
// its own limit, so that one that does not answer holds up no moves from others.
type moveTurns struct {
	mu   sync.Mutex
	from map[string]chan struct{} // by node
}

const (
	// movesAtOnce is far more than the processors need to be busy, because nodes that are far apart
	// need time for each request.
	movesAtOnce = 1024
	// movePatience is how long a CONNECT waits for its turn. The rest of its time is for the move.
	movePatience = 5 * time.Second
)

// errManyMoves refuses a CONNECT that did not get its turn.
var errManyMoves = &Error{
	ReasonCode: packets.ServerBusy,
	Reason:     "too many clients are connecting at the same time; connect again",
}

// take waits for the turn to move a session from a node. The caller calls release after the move.
func (m *moveTurns) take(ctx context.Context, node string) (release func(), err error) {
	m.mu.Lock()
	turns := m.from[node]
	if turns == nil {
		if m.from == nil {
			m.from = make(map[string]chan struct{})
		}
		turns = make(chan struct{}, movesAtOnce)
		m.from[node] = turns
	}
	m.mu.Unlock()
	timer := time.NewTimer(movePatience)
	defer timer.Stop()
	select {
	case turns <- struct{}{}:
		return func() { <-turns }, nil
	case <-timer.C:
	case <-ctx.Done():
	}
	return nil, errManyMoves
}
