package limits

import (
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/packets"
)

// After a failure, tens of thousands of clients connect at once, and each CONNECT needs entries in
// the replicated log and, if its session moves, about a dozen requests. If all went on at the same
// time, each would take as long as all together and time out, and the heartbeats between the nodes
// would wait behind them until leases end. So CONNECTs wait in line before they cost the cluster
// anything, and their time limit is suspended meanwhile.

// concurrentConnects is more than the processors need to be busy, because nodes that are far apart
// need time for each request.
const concurrentConnects = 128

var errLineTimeout = &errs.Error{
	ReasonCode: packets.ServerBusy,
	Reason:     "too many clients are connecting at the same time; connect again",
}

// LineKey chooses a line, so that a node or a store that does not answer holds up only the clients
// that need it.
type LineKey struct {
	Owner      string // of the session; "" if there is none
	Persistent bool
}

// ConnectLines has the lines of one node. The zero value is ready for use.
type ConnectLines struct {
	mu    sync.Mutex
	byKey map[LineKey]*connectLine
}

type connectLine struct {
	turns chan struct{} // has an element for each CONNECT that is being handled
	users int           // guarded by ConnectLines.mu
}

// Take waits for a turn. The caller calls release when its CONNECT is answered.
func (l *ConnectLines) Take(ctx context.Context, key LineKey) (release func(), err error) {
	l.mu.Lock()
	line := l.byKey[key]
	if line == nil {
		if l.byKey == nil {
			l.byKey = make(map[LineKey]*connectLine)
		}
		line = &connectLine{turns: make(chan struct{}, concurrentConnects)}
		l.byKey[key] = line
	}
	line.users++
	l.mu.Unlock()
	leave := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		line.users--
		if line.users == 0 {
			delete(l.byKey, key)
		}
	}
	release = func() { <-line.turns; leave() }
	select {
	case line.turns <- struct{}{}:
		return release, nil // without a timer and the channel of ctx
	default:
	}
	timer := time.NewTimer(syncx.MaxTimeInLine)
	defer timer.Stop()
	select {
	case line.turns <- struct{}{}:
		return release, nil
	case <-timer.C:
	case <-ctx.Done():
	}
	leave()
	return nil, errLineTimeout
}
