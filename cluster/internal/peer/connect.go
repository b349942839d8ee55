package peer

import (
	"context"
	"net"
	"time"
)

const (
	// connectTimeout limits an attempt to connect to another node, with TLS and the first frames of
	// HTTP/2. Over a link with a longer round-trip time than a few seconds, nodes cannot connect.
	connectTimeout = 10 * time.Second
	// redialAfter is how long an attempt may take until a further one starts beside it.
	redialAfter = 2 * time.Second
)

// attempts are attempts to connect to a node that run at the same time. The first connection is the
// result.
type attempts struct {
	ctx     context.Context
	cancel  context.CancelFunc
	results chan outcome
	running int
}

type outcome struct {
	conn net.Conn
	err  error
}

func newAttempts(ctx context.Context) *attempts {
	a := &attempts{results: make(chan outcome)}
	a.ctx, a.cancel = context.WithCancel(ctx)
	return a
}

func (a *attempts) begin(dial func(context.Context) (net.Conn, error)) {
	a.running++
	go func() {
		c, err := dial(a.ctx)
		a.results <- outcome{c, err}
	}()
}

// isFinal counts the end of an attempt, and reports whether it succeeded or was the last one.
func (a *attempts) isFinal(d outcome) bool {
	a.running--
	return d.err == nil || a.running == 0
}

// end ends the attempts that still run, and waits for them.
func (a *attempts) end() {
	a.cancel()
	for range a.running {
		if d := <-a.results; d.conn != nil {
			_ = d.conn.Close()
		}
	}
}

// dialWithRetries connects to addr. While that takes long, it starts new attempts, and returns the
// first connection. A slow link needs one attempt that lasts. An interrupted link needs a new
// attempt when it works again, because the system repeats the first packet of an old one less and
// less often.
func dialWithRetries(ctx context.Context, dial func(context.Context, string) (net.Conn, error),
	addr string,
) (net.Conn, error) {
	all := newAttempts(ctx)
	defer all.end()
	attempt := func(ctx context.Context) (net.Conn, error) { return dial(ctx, addr) }
	all.begin(attempt)
	again := time.NewTicker(redialAfter)
	defer again.Stop()
	for {
		select {
		case d := <-all.results:
			if all.isFinal(d) {
				return d.conn, d.err
			}
		case <-again.C:
			if ctx.Err() == nil {
				all.begin(attempt)
			}
		}
	}
}
