package engine

import (
	"context"
	"slices"
	"sync"
	"time"
)

// rerouting has the messages that were on their way to nodes when these were lost. It sends them to
// the heirs, for the sessions that they inherit (guarantee 5), and before newer messages
// (guarantee 8):
//
//  1. A node is lost. From now on the queues to all nodes that may be heirs are held.
//  2. Everything that was on its way to the lost node comes back, or has been accepted.
//  3. The messages are sent, the oldest first, to the nodes that have the sessions now.
//  4. The queues continue.
//
// If another node is lost before the end, for example an heir, this begins again with step 1. What
// that node had been sent comes back too, and is sorted together with the rest.
type rerouting struct {
	n *forwarder
	// steps is held while a node joins or is lost, and while messages are sent to heirs. So all
	// these messages go to the heirs of the same moment.
	steps sync.Mutex

	mu       sync.Mutex
	losses   uint64 // that have begun so far
	open     int    // losses after which batches may still come back
	returned []returned
	busy     bool
	idle     broadcast // nothing is left to do
}

// returned is a batch that a lost node has not accepted.
type returned struct {
	from *peerQueue
	o    *outgoing
}

// reroutePause is how long messages for a node that has restarted wait until the link to it is
// open.
const reroutePause = 20 * time.Millisecond

// begin holds the queues to a node that is being lost, and to its possible heirs. It returns the
// number of batches that the lost node had been sent. The caller holds r.steps.
func (r *rerouting) begin(lost string, heirs []string) (sent uint64) {
	r.mu.Lock()
	r.losses++
	r.open++
	r.mu.Unlock()
	for _, name := range heirs {
		if name != lost && name != r.n.name() {
			r.n.peer(name).hold()
		}
	}
	return r.n.peer(lost).hold()
}

// collect waits until everything that the lost node has not accepted has come back. sent is the
// result of begin. restarts is set if the node is its own heir.
func (r *rerouting) collect(lost string, sent uint64, restarts bool) {
	_ = r.n.gate.pass(r.n.life) // a message may just be routed to the lost node
	p := r.n.peer(lost)
	p.strand()
	_ = p.await(r.n.life, func() bool { return p.sent.Through() >= sent })
	if restarts && r.n.isUp() {
		r.pause()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open--
	if r.open == 0 && !r.busy {
		r.busy = true
		r.n.spawn(r.run)
	}
}

func (r *rerouting) pause() { r.n.lull(reroutePause) }

// changeMembers calls apply, which applies the joining or the loss of a node. Meanwhile no
// messages are sent to heirs.
func (r *rerouting) changeMembers(apply func()) {
	r.steps.Lock()
	defer r.steps.Unlock()
	apply()
}

// add adds a batch that a lost node has not accepted.
func (r *rerouting) add(from *peerQueue, o *outgoing) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.returned = append(r.returned, returned{from, o})
	if r.open == 0 && !r.busy {
		// The batch was sent before the link to the node was open.
		r.busy = true
		r.n.spawn(func() {
			r.pause()
			r.run()
		})
	}
}

// run sends what has come back to the heirs, and then lets the queues continue. It returns early if
// another node is being lost.
func (r *rerouting) run() {
	for {
		r.mu.Lock()
		list := r.returned
		r.returned = nil
		r.mu.Unlock()
		for i := range list {
			r.n.repick(list[i].o) // messages for shared groups go to other members
		}
		r.steps.Lock()
		if r.interrupt(list) {
			r.steps.Unlock()
			return
		}
		if len(list) == 0 {
			r.release()
			finished := r.finish() // before the next loss, which must start its own run
			r.steps.Unlock()
			if finished {
				return
			}
			continue
		}
		d := distribution{n: r.n, next: make(map[string]*outgoing)}
		d.distribute(list)
		r.steps.Unlock()
		d.finish()
		for i := range list {
			list[i].from.settle(list[i].o)
		}
	}
}

// interrupt ends run if a node is being lost. Then list waits for what comes back from that node.
func (r *rerouting) interrupt(list []returned) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.open == 0 {
		return false
	}
	r.returned = append(r.returned, list...)
	r.busy = false
	return true
}

// release lets the queues continue. The caller holds r.steps.
func (r *rerouting) release() {
	for _, p := range r.n.allPeers() {
		p.release()
	}
}

// finish ends run, unless something has come back since. The caller holds r.steps.
func (r *rerouting) finish() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.returned) > 0 {
		return false
	}
	r.busy = false
	if r.open == 0 {
		r.idle.wakeAll()
	}
	return true
}

// await returns when the heirs have been sent everything that lost nodes had not accepted. losses
// is the number of losses so far.
func (r *rerouting) await(ctx context.Context) (losses uint64, err error) {
	err = r.idle.until(ctx, &r.mu, func() bool {
		losses = r.losses
		return r.open == 0 && !r.busy
	})
	return losses, err
}

// isIdleSince reports whether no node was lost since await returned losses.
func (r *rerouting) isIdleSince(losses uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.losses == losses && !r.busy
}

// hold makes messages for the node wait, and returns the number of batches that were sent before.
func (p *peerQueue) hold() (sent uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held = true
	return p.sent.Last()
}

// release ends hold.
func (p *peerQueue) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held = false
	p.handUnheld()
}

// strand gives what has gathered for the node to rerouting, if the node was lost since. What was
// routed to a later run of the node stays.
func (p *peerQueue) strand() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.endBatch()
	p.full = slices.DeleteFunc(p.full, func(o *outgoing) bool {
		if !p.n.state.IsLostSince(p.node, o.chosen) {
			return false
		}
		p.n.rerouting.add(p, o)
		return true
	})
}
