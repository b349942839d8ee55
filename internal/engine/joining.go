package engine

import "context"

// joining is what this node does after it has joined the cluster, and before it serves clients.
// The cluster may give the node up meanwhile, and the node may join again. The earlier joining must
// then have no further effect. So it changes the node and the replicated state only through
// ifMember.
type joining struct {
	n     *clusterNode
	since uint64 // the log index at which the node has joined
}

// run lets the node serve clients when it has its sessions, and all nodes know their subscriptions.
func (j joining) run() {
	n := j.n
	if n.adoptions.await(n.life) != nil {
		return
	}
	if n.homes.begin(n.life, j) != nil {
		return
	}
	if j.announceRoutes() != nil || j.ifMember(func() { n.routesAnnounced() }) != nil {
		return
	}
	n.stir()
	n.publishOrphans()
}

// isOver reports whether the cluster has given the node up since.
func (j joining) isOver() bool { return !j.n.isUp() || j.n.joinIndex() != j.since }

// ifMember calls do, unless the joining is over. Then it returns errLost. do must not block.
func (j joining) ifMember(do func()) (err error) {
	j.n.withinTerm(func() {
		if j.isOver() {
			err = errLost
			return
		}
		do()
	})
	return err
}

// announceRoutes returns nil when all nodes know the subscriptions on this one. It has no time
// limit, since there may be no majority for a long time.
func (j joining) announceRoutes() error {
	n := j.n
	n.routes.touchAll()
	for {
		if err := n.routes.settleAll(n.life); err == nil || n.life.Err() != nil || j.isOver() {
			return err
		}
	}
}

// proposeAsync is Replicator.ProposeAsync. If the joining is over, it calls done at once.
func (j joining) proposeAsync(cmd []byte, done func(any, error)) {
	if err := j.ifMember(func() { j.n.c.ProposeAsync(cmd, done) }); err != nil {
		done(nil, err)
	}
}

// outcome is what the Replicator reports for a command.
type outcome struct {
	result any
	err    error
}

// propose is Replicator.Propose. It fails if the joining is over.
func (j joining) propose(ctx context.Context, cmd []byte) (any, error) {
	done := make(chan outcome, 1)
	j.proposeAsync(cmd, func(result any, err error) { done <- outcome{result, err} })
	select {
	case o := <-done:
		return o.result, o.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
