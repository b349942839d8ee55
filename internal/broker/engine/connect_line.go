package engine

import (
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// After a failure, tens of thousands of clients connect at once, and each CONNECT needs entries in
// the replicated log and, if its session moves, about a dozen requests. If all went on at the same
// time, each would take as long as all together and time out, and the heartbeats between the nodes
// would wait behind them until leases end. So CONNECTs wait in line before they cost the cluster
// anything, and their time limit is suspended meanwhile.

const (
	// concurrentConnects is more than the processors need to be busy, because nodes that are far
	// apart need time for each request.
	concurrentConnects = 128
	// lineTimeout is how long a CONNECT waits for its turn.
	lineTimeout = 2 * time.Minute
)

var errLineTimeout = &errs.Error{
	ReasonCode: packets.ServerBusy,
	Reason:     "too many clients are connecting at the same time; connect again",
}

// lineKey chooses a line, so that a node or a store that does not answer holds up only the clients
// that need it.
type lineKey struct {
	owner      string // of the session; "" if there is none
	persistent bool
}

type connectLines struct {
	mu    sync.Mutex
	byKey map[lineKey]*connectLine
}

type connectLine struct {
	turns chan struct{} // has an element for each CONNECT that is being handled
	users int           // guarded by connectLines.mu
}

// take waits for a turn. The caller calls release when its CONNECT is answered.
func (l *connectLines) take(ctx context.Context, key lineKey) (release func(), err error) {
	l.mu.Lock()
	line := l.byKey[key]
	if line == nil {
		if l.byKey == nil {
			l.byKey = make(map[lineKey]*connectLine)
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
	timer := time.NewTimer(lineTimeout)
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

// hangUpAfter is the time in line after which a client may have closed its connection.
const hangUpAfter = 500 * time.Millisecond

// attachInTurn is attachOrReplace, after the wait in line on a node of a cluster.
func (c *Conn) attachInTurn(ctx context.Context, p *packets.Connect, settings *ConnectSettings,
	assigned bool,
) error {
	cl := c.b.cluster
	if cl == nil {
		return c.b.attachOrReplace(ctx, c, p, settings, assigned)
	}
	key := lineKey{persistent: settings.SessionExpiryInterval > 0}
	began := time.Now()
	if placed := cl.State().Placement(p.ClientID); placed != nil {
		key.owner = placed.Owner
	}
	release, err := c.b.connectLines.take((*waitContext)(c), key)
	if err != nil {
		return err
	}
	defer release()
	waited := time.Since(began)
	deadline, _ := ctx.Deadline()
	ctx, cancel := c.contextUntil(deadline.Add(waited))
	defer cancel()
	if waited >= hangUpAfter {
		// A client that has hung up may be connected again, and must not lose its session to this
		// CONNECT. One that has sent more packets still wants them handled.
		c.setDeadline(deadline.Add(waited))
		if _, err := c.rd.FillArrived(arrivedReadTimeout); err != nil && c.rd.Buffered() == 0 {
			return err
		}
		if ban := c.banned(); ban != nil {
			return ban.Refusal()
		}
	}
	return c.b.attachOrReplace(ctx, c, p, settings, assigned)
}
