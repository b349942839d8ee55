package engine

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// inheritedIn returns the log index at which the session's home inherited it from a lost node, 0
// if it did not.
func (n *member) inheritedIn(id string) uint64 {
	if o := n.state.Owner(id); o != nil {
		return o.Since
	}
	return 0
}

// callHome sends a request to the home of a session, and repeats it while that fails. It returns
// nil without an error if the node is no longer the session's home.
func (n *clusterNode) callHome(ctx context.Context, id, home string, req []byte) ([]byte, error) {
	for {
		b, err := n.callWhile(ctx, home, req, func() bool { return n.state.IsHome(home, id) })
		if err == nil {
			return b, nil
		}
		if !n.state.IsHome(home, id) {
			return nil, nil
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("bring session from node %s: %w", home,
				errors.Join(ctx.Err(), err))
		case <-time.After(homePause):
		}
	}
}

// homePause is the time between attempts, and between two checks whether the node is still the
// session's home.
const homePause = 50 * time.Millisecond

// callWhile is Call, but ends early when holds returns false: a node that was lost may not answer
// for a long time.
func (n *member) callWhile(ctx context.Context, node string, req []byte,
	holds func() bool,
) ([]byte, error) {
	ctx, cancel := contextWhile(ctx, holds)
	defer cancel()
	return n.c.Call(ctx, node, req)
}
