package engine

import (
	"context"
	"errors"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/internal/series"
	core "github.com/shoalmq/shoal/internal/session"
)

// How nodes that share a store use package series. A session that moves must not get a message at
// its next home that follows one which its last home has refused. So the last home tells all nodes
// its broken series when it offers the session, and breaks no further series for that session.

// offering is the last time that another node has fetched the subscriptions of a session. That node
// collects new messages as well.
type offering struct {
	at     time.Time
	broken series.Mark
}

// currentSeries is the series of a connection. Only the reader uses it.
type currentSeries struct {
	number uint64 // see series.ID
	used   int64  // when the last message joined it, in Unix nanoseconds
}

func (c *commonStore) hasSeries() bool { return true }

// joinSeries is passFence, and then adds the message in sc.r to the series of its connection.
func (c *conn) joinSeries(sc *scratch) (ended, bool) {
	end, ok := c.passFence(sc)
	if !ok || !c.b.journal.steps().hasSeries() {
		return end, ok
	}
	// After a long pause, this node may have forgotten that the series is broken, but not others.
	paused := c.series.number != 0 && sc.nano-c.series.used >= int64(series.KeptFor)
	id := series.ID{Origin: sc.r.id.Origin, Number: c.series.number}
	if paused || c.b.cluster.broken.Has(id) {
		sc.flush()
		c.fenceUntilAllAnswered()
		if end, ok = c.passFence(sc); !ok {
			return end, false
		}
		c.mu.Lock()
		if !c.acks.isHeld() { // passFence does not wait while the store fails here
			c.series.number = 0
		}
		c.mu.Unlock()
	}
	if c.series.number == 0 {
		c.series.number = sc.r.id.Number
	}
	c.series.used = sc.nano
	sc.r.series = series.ID{Origin: sc.r.id.Origin, Number: c.series.number}
	return c.isOpen()
}

// refuses reports whether the session refuses the message in sc.r because the store fails, or has
// failed for an earlier message. The caller holds s.mu.
func (s *session) refuses(sc *scratch, e *core.Entry) bool {
	// A message that is handed on may already be acknowledged.
	return s.b.journal != nil && !sc.r.groupsOnly && s.b.journal.refusesEntry(s, sc, e)
}

// breakSeries breaks the series of all messages in a batch that another node has refused.
func (n *forwarder) breakSeries(batch []byte) {
	_, rd, err := openBatch(batch)
	for err == nil && rd.More() {
		var f forwarded
		f.read(rd, 0)
		n.broken.Add(f.series)
	}
}

// learnBroken returns when this node knows the series that the last home of an inherited session
// had broken before it was lost. The messages that were on their way to that home tell of them.
func (n *clusterNode) learnBroken(ctx context.Context, s *session) error {
	if s.adopted == 0 || n.commonLog == nil {
		return nil
	}
	return n.gather(ctx) // the adoption has waited for this node's own messages
}

// tellBroken returns when all nodes know the series that are broken here.
func (n *clusterNode) tellBroken(ctx context.Context) error {
	return n.broken.Tell(ctx, func(ids []series.ID) (err error) {
		req := request(callBroken)
		for _, id := range ids {
			req = codec.AppendUint(codec.AppendUint(req, id.Origin), id.Number)
		}
		nodes := n.members()
		done := make(chan error, len(nodes))
		for _, node := range nodes {
			go func() {
				_, err := n.callWhile(ctx, node, req, func() bool { return n.isMember(node) })
				done <- err
			}()
		}
		for range nodes {
			err = errors.Join(err, <-done)
		}
		return err
	})
}

// serveBroken answers callBroken.
func (n *clusterNode) serveBroken(r *codec.Reader) ([]byte, error) {
	for r.More() {
		n.broken.Add(series.ID{Origin: r.Uint(), Number: r.Uint()})
	}
	return record.New(), r.Err()
}
