package replicatortest_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/shoalmq/shoal"
)

// bus is the log that replicas in one process share and apply.
type bus struct {
	mu      sync.Mutex
	log     []entry
	grown   *sync.Cond // the log has grown, or a replica has applied more, or has closed
	replica map[string]*replica
}

func newBus() *bus {
	b := &bus{replica: make(map[string]*replica)}
	b.grown = sync.NewCond(&b.mu)
	return b
}

// entry is a command, or a node that joins or leaves.
type entry struct {
	node      shoal.Node
	up        bool
	down      bool
	successor string
	cmd       []byte
	done      func(any, error) // of the node that proposed it
}

// replica is a shoal.Replicator that uses a bus. It is the simplest one that passes the tests. Its
// nodes are in one process, and its log is never compacted.
type replica struct {
	*bus
	self shoal.Node
	sm   shoal.StateMachine
	wg   sync.WaitGroup

	// bus.mu guards the following fields.
	started, closed bool
	applied         int
	members         map[string]bool
	queue           []*parcel // not handed over yet
	pending         []*parcel // not accepted yet
}

// parcel is a forwarded batch.
type parcel struct {
	to    string
	batch []byte
	done  func(error)
}

func (r *replica) Start(_ context.Context, self shoal.Node, sm shoal.StateMachine) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.started {
		return shoal.ErrStarted
	}
	r.self = self
	r.sm = sm
	r.started = true
	r.members = make(map[string]bool)
	r.replica[self.Name] = r
	r.append(entry{node: self, up: true})
	r.wg.Go(r.apply)
	r.wg.Go(r.deliver)
	return nil
}

// append adds an entry to the log. The caller holds bus.mu.
func (b *bus) append(e entry) {
	b.log = append(b.log, e)
	b.grown.Broadcast()
}

// apply applies the log until the replica is closed.
func (r *replica) apply() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for {
		for !r.closed && r.applied == len(r.log) {
			r.grown.Wait()
		}
		if r.closed {
			return
		}
		e := r.log[r.applied]
		index := uint64(r.applied + 1)
		r.mu.Unlock()
		var result any
		switch {
		case e.up && r.sm.Admits(e.node) != nil:
			e.up = false
		case e.up:
			r.sm.NodeUp(index, e.node)
		case e.down:
			r.sm.NodeDown(index, e.node, e.successor)
		default:
			result = r.sm.Apply(index, e.node.Name, e.cmd)
		}
		if e.up && e.node.Name == r.self.Name {
			r.sm.ServingChanged(true)
		}
		r.mu.Lock()
		r.applied++
		// A Barrier that is called after the answer waits for this command too.
		if e.node.Name == r.self.Name && e.done != nil {
			go e.done(result, nil)
		}
		if e.up || e.down {
			r.members[e.node.Name] = e.up
		}
		if e.down {
			r.fail(e.node.Name, shoal.ErrNodeLost)
		}
		r.grown.Broadcast()
	}
}

// deliver passes on batches in their order.
func (r *replica) deliver() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for {
		for !r.closed && len(r.queue) == 0 {
			r.grown.Wait()
		}
		if r.closed {
			return
		}
		p := r.queue[0]
		r.queue = r.queue[1:]
		to := r.replica[p.to]
		if to == nil || to.closed { // it fails when the log says that the node is down
			continue
		}
		r.mu.Unlock()
		to.sm.Receive(r.self.Name, p.batch, func(err error) { r.finish(p, err) })
		r.mu.Lock()
	}
}

func (r *replica) finish(p *parcel, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if i := slices.Index(r.pending, p); i >= 0 {
		r.pending = slices.Delete(r.pending, i, i+1)
		go p.done(err)
	}
}

// fail fails everything that waits for a node, or for any node if it is "". The caller holds
// bus.mu.
func (r *replica) fail(node string, why error) {
	var lost []*parcel
	r.pending = slices.DeleteFunc(r.pending, func(p *parcel) bool {
		is := node == "" || p.to == node
		if is {
			lost = append(lost, p)
		}
		return is
	})
	r.wg.Go(func() {
		for _, p := range lost {
			p.done(fmt.Errorf("node %s: %w", p.to, why))
		}
	})
}

func (r *replica) SetPeers([]shoal.Node) {}

func (r *replica) Propose(ctx context.Context, cmd []byte) (any, error) {
	type answer struct {
		result any
		err    error
	}
	done := make(chan answer, 1)
	r.ProposeAsync(cmd, func(result any, err error) { done <- answer{result, err} })
	select {
	case a := <-done:
		return a.result, a.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (r *replica) ProposeAsync(cmd []byte, done func(any, error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.started || r.closed {
		if done != nil {
			go done(nil, shoal.ErrNotReplicated)
		}
		return
	}
	r.append(entry{node: r.self, cmd: cmd, done: done})
}

func (r *replica) ProposeStable(cmd []byte, done func(any, error)) { r.ProposeAsync(cmd, done) }

func (r *replica) Stable() bool { return false }

func (r *replica) Barrier(ctx context.Context) error {
	defer context.AfterFunc(ctx, r.grown.Broadcast)()
	r.mu.Lock()
	defer r.mu.Unlock()
	for want := r.applied; ; r.grown.Wait() {
		behind := func(other *replica) bool { return !other.closed && other.applied < want }
		if ctx.Err() != nil || !slices.ContainsFunc(slices.Collect(maps.Values(r.replica)), behind) {
			return ctx.Err()
		}
	}
}

func (r *replica) Forward(node string, batch []byte, done func(error)) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.started || r.closed {
		return false
	}
	if !r.members[node] {
		go done(shoal.ErrNodeLost)
		return true
	}
	p := &parcel{to: node, batch: batch, done: done}
	r.queue = append(r.queue, p)
	r.pending = append(r.pending, p)
	r.grown.Broadcast()
	return true
}

func (r *replica) Call(ctx context.Context, node string, request []byte) ([]byte, error) {
	r.mu.Lock()
	to := r.replica[node]
	r.mu.Unlock()
	if to == nil {
		return nil, shoal.ErrNodeLost
	}
	return to.sm.Serve(ctx, r.self.Name, request)
}

func (r *replica) Serving() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.started && !r.closed && r.members[r.self.Name]
}

func (r *replica) Close() error {
	r.mu.Lock()
	if r.closed || !r.started {
		r.closed = true
		r.mu.Unlock()
		return nil
	}
	r.closed = true
	delete(r.replica, r.self.Name)
	successor := "" // the first by name of those that are left
	if others := slices.Sorted(maps.Keys(r.replica)); len(others) > 0 {
		successor = others[0]
	}
	r.append(entry{node: r.self, down: true, successor: successor})
	r.fail("", shoal.ErrClosed)
	r.mu.Unlock()
	r.wg.Wait()
	r.sm.ServingChanged(false)
	return nil
}
