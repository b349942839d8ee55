package engine

import (
	"context"
	"sync"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
)

// refusals has the refused messages of which their senders may not have heard yet. A node that has
// refused messages of another node, because the shared store failed, accepts nothing more from it
// until it has heard of that, and ends the connections of the publishers. If the node accepted a
// later message of such a publisher, subscribers would get it before the refused one. Or, if the
// node was lost, the sender would send the refused message to the heir, who would take it for one
// that the session has had, because it has a later one; see session.passedBy.
type refusals struct {
	mu   sync.Mutex
	last map[string]batchID // the last batch of each node with a refused message
}

// batchID identifies a batch of messages among those from one node.
type batchID struct {
	step   uint64 // see outgoing.chosen
	number uint64 // see peerQueue.sent
}

func (r *refusals) add(node string, id batchID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil {
		r.last = make(map[string]batchID)
	}
	r.last[node] = id
}

// unheard returns the last batch of a node with a refused message. After awaitHeard, there is none.
func (r *refusals) unheard(node string) (id batchID, some bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	id, some = r.last[node]
	return id, some
}

// heard removes a batch, unless messages of a later one were refused meanwhile.
func (r *refusals) heard(node string, id batchID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last[node] == id {
		delete(r.last, node)
	}
}

const (
	heardTimeout = time.Second // for one request
	heardPause   = 20 * time.Millisecond
)

// awaitHeard returns when a node has heard of all refusals, or one of the two nodes was removed
// from the cluster. It returns ErrClosed if this node leaves the cluster before that.
func (n *forwarder) awaitHeard(node string) error {
	r := &n.refusals
	for {
		id, some := r.unheard(node)
		if !some || !n.isUp() {
			return nil
		}
		if !n.state.IsCurrent(node, id.step) || n.askHeard(node, id) == nil {
			r.heard(node, id)
			continue
		}
		select {
		case <-time.After(heardPause):
		case <-n.stoppedReceiving():
			return ErrClosed
		}
	}
}

func (n *forwarder) askHeard(node string, id batchID) error {
	ctx, cancel := context.WithTimeout(n.life, heardTimeout)
	defer cancel()
	_, err := n.c.Call(ctx, node, codec.AppendUint(request(callHeard), id.number))
	return err
}

// serveHeard answers callHeard, when this node has handled the results of its batches to another
// node up to a number.
func (n *forwarder) serveHeard(ctx context.Context, node string,
	r *codec.Reader,
) ([]byte, error) {
	number := r.Uint()
	if r.Err() != nil {
		return nil, r.Err()
	}
	p := n.peer(node)
	return record.New(), p.await(ctx, func() bool { return p.sent.Through() >= number })
}
