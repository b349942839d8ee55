package engine

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// Wills of lost nodes. Each claim of a ClientID has the client's will. When the client's node is
// lost, another node, the adopter, publishes the will once, after its delay, unless the client
// connects to any node before (guarantee 5).

// encodeWill returns the encoding of a will for a claim, nil for none.
func encodeWill(w *will, expiry uint32) []byte {
	if w == nil {
		return nil
	}
	delay := w.delay
	if expiry == 0 {
		delay = 0 // the session ends with the connection [MQTT-3.1.3-9]
	}
	b := codec.AppendUint(record.New(), uint64(delay/time.Second))
	flags := byte(w.message.QoS)
	if w.message.Retain {
		flags |= record.FlagRetain
	}
	b = append(b, flags)
	b = codec.AppendString(b, w.message.TopicName)
	b = codec.AppendBytes(b, w.message.Payload)
	v, ok := w.message.Properties.MessageExpiryInterval.Get()
	b = codec.AppendUint(codec.AppendBool(b, ok), uint64(v))
	b = record.AppendProperties(b, &w.message.Properties)
	name := ""
	if w.client.Principal != nil {
		name = w.client.Principal.Name
	}
	return codec.AppendString(b, name)
}

func decodeWill(encoded []byte) (m Message, delay time.Duration, principal string, err error) {
	r, err := record.Open(encoded)
	if err != nil {
		return Message{}, 0, "", err
	}
	delay = time.Duration(r.Uint32()) * time.Second
	flags := r.Byte()
	m = Message{
		TopicName: r.String(), QoS: packets.QoS(flags & 3),
		Retain: flags&record.FlagRetain != 0,
	}
	m.Payload = append([]byte(nil), r.Bytes()...)
	expires, interval := r.Bool(), r.Uint32()
	m.Properties = *record.ReadProperties(r)
	if expires {
		m.Properties.MessageExpiryInterval = packets.Some(interval)
	}
	if r.More() { // earlier versions did not write it
		principal = r.String()
	}
	return m, delay, principal, r.Err()
}

// willKey identifies the will of one connection.
type willKey struct {
	clientID string
	epoch    uint64
}

// publishOrphans starts the delay of the wills that this node has adopted.
func (n *clusterNode) publishOrphans() {
	for _, o := range n.state.AdoptedWills(n.name()) {
		key := willKey{o.ClientID, o.Epoch}
		w, err := n.b.adoptedWill(o.ClientID, o.Epoch, o.Will, o.Away)
		if err != nil {
			n.log.Error("cannot read the will of a client whose node was lost",
				"client_id", o.ClientID, "error", err)
			n.willDone(o.ClientID, o.Epoch)
			continue
		}

		n.mu.Lock()
		if known := n.wills[key]; known != nil {
			n.mu.Unlock()
			if o.Due { // reclaimed is not called for a snapshot, or while this node is down
				n.spawn(known.publish)
			}
			continue
		}
		n.wills[key] = w
		n.mu.Unlock()
		if !n.state.PublishesWill(n.name(), o.ClientID, o.Epoch) {
			// The client has reconnected before the will was in n.wills, where reclaimed would
			// have found it.
			n.forgetWill(key)
			continue
		}
		n.spawn(func() {
			w.connectionEnded(o.Due)
			if !o.Due && o.Away == 0 && w.delay > 0 {
				n.homes.willAdopted(w)
			}
		})
	}
}

// willAdopted counts the delay of an adopted will from the disconnection of its client
// [MQTT-3.1.3-9]. Only the shared store knows that time, so this waits until the session is read.
func (h commonHomes) willAdopted(w *will) {
	began := h.n.b.now()
	if h.n.adoptions.await(h.n.life) == nil {
		w.backdate(began)
	}
}

// beginWill tells the cluster that this node begins to publish a will, and returns the origin of
// the message. It returns nil if this node must not publish the will now.
//
// If this node is lost after that, its heir publishes the will as a repetition. Recipients with
// QoS 1 or 2 know whether they have had the will, but those with QoS 0 do not, and get no
// repetition. So they get a will once, unless this node is lost at just that moment.
func (n *clusterNode) beginWill(w *will, m *Message) *core.Origin {
	if n.b.cannotPublish(m, w.clientID()) {
		n.publishAgain(w)
		return nil
	}
	ctx, cancel := context.WithTimeout(n.life, servingPatience)
	defer cancel()
	result, err := n.c.Propose(ctx, fsm.BeginWillCommand(w.clientID(), w.epoch))
	o := &core.Origin{Will: w.epoch, At: n.moments.Next()}
	switch start, _ := result.(fsm.WillStart); {
	case err == nil && start == fsm.WillFirst:
		return o
	case err == nil && start == fsm.WillRepeated:
		o.Again = math.MaxUint64
		return o
	case !n.leavesToOthers(w):
		n.publishAgain(w)
	}
	return nil
}

// publishLater publishes a will when this node serves clients, unless another node does it by
// then.
func (n *clusterNode) publishLater(w *will) {
	n.spawn(func() {
		if n.awaitServing(n.life) == nil {
			w.publishNow()
		}
	})
}

// The pause before a will is published again grows from willPause to willPauseMost.
const (
	willPause     = time.Second
	willPauseMost = time.Minute
)

// publishAgain publishes a will once more, after a pause, because not all recipients have
// accepted it. Nobody else does that: a client would send its own message again, but a will has
// no client that waits for an answer.
func (n *clusterNode) publishAgain(w *will) {
	if n.isLeaving() {
		return // the heir publishes it
	}
	pause := w.nextPause()
	k, ended := willKey{w.clientID(), w.epoch}, make(chan struct{})
	n.mu.Lock()
	n.willPauses[k] = ended
	n.mu.Unlock()
	n.spawn(func() {
		select {
		case <-time.After(pause):
			n.endPause(k)
		case <-ended: // this pause has not passed, so the next one is not longer
			w.resetPause()
		case <-n.life.Done():
			return
		}
		if n.awaitServing(n.life) == nil {
			w.publishNow()
		}
	})
}

// endPause ends the pause of publishAgain, if a will has one.
func (n *clusterNode) endPause(k willKey) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if ended := n.willPauses[k]; ended != nil {
		close(ended)
		delete(n.willPauses, k)
	}
}

// forgetWill removes an adopted will from this node.
func (n *clusterNode) forgetWill(k willKey) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.wills, k)
}

// leavesToOthers reports whether another node publishes a will. If so, it also removes the will
// from this node, which may adopt it again later.
func (n *clusterNode) leavesToOthers(w *will) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.state.PublishesWill(n.name(), w.clientID(), w.epoch) {
		return false
	}
	if k := (willKey{w.clientID(), w.epoch}); n.wills[k] == w {
		delete(n.wills, k)
	}
	return true
}

// delays records a will whose delay has begun, so that reclaimed finds it. If the client has come
// back already, or another node publishes the will, it cancels the will.
func (n *clusterNode) delays(w *will) {
	n.mu.Lock()
	n.wills[willKey{w.clientID(), w.epoch}] = w
	n.mu.Unlock()
	if n.leavesToOthers(w) {
		w.cancel()
	}
}

// reclaimed ends the delay of a will whose client has connected again. If due is set, the client
// has begun a new session, and the will is published. It is called on Apply's goroutine.
func (n *clusterNode) reclaimed(id string, epoch uint64, due bool) {
	k := willKey{id, epoch}
	n.endPause(k) // later, the will could replace what the client retains from now on
	n.mu.Lock()
	w := n.wills[k]
	if !due {
		delete(n.wills, k)
	}
	n.mu.Unlock()
	switch {
	case w == nil: // publishOrphans will find out
	case due:
		n.spawn(w.publish) // [MQTT-3.1.2-8]
	default:
		w.cancel() // [MQTT-3.1.3-9]
	}
}

// willDonePause is the pause before a node tells the cluster again that a will is done.
const willDonePause = 100 * time.Millisecond

// willDone tells the cluster that a will was published or is void. The channel is closed when the
// cluster knows that, or when this node stops trying because it leaves.
//
// Until then, n.wills has a will in its place that is done. So this node does not publish the will
// if it inherits it from its earlier incarnation [MQTT-3.14.4-3].
func (n *clusterNode) willDone(id string, epoch uint64) <-chan struct{} {
	k := willKey{id, epoch}
	n.mu.Lock()
	n.wills[k] = doneWill()
	n.mu.Unlock()
	n.lastWords.add()
	done := make(chan struct{})
	n.proposeWillDone(k, func() {
		n.forgetWill(k)
		n.lastWords.done()
		close(done)
	})
	return done
}

// proposeWillDone repeats its proposal until it is applied or this node leaves, and calls then.
func (n *clusterNode) proposeWillDone(k willKey, then func()) {
	n.c.ProposeAsync(fsm.WillDoneCommand(k.clientID, k.epoch), func(_ any, err error) {
		if err == nil || errors.Is(err, ErrResultUnknown) || n.isLeaving() {
			then()
			return
		}
		n.spawn(func() {
			select {
			case <-time.After(willDonePause):
				n.proposeWillDone(k, then)
			case <-n.life.Done():
				then()
			}
		})
	})
}

// dueWillTime is how long a CONNECT waits for the wills of earlier connections.
const dueWillTime = time.Second

// accept makes the wills of a client's earlier connections void that are still delayed, because its
// CONNECT is accepted now. epoch is that of its claim.
func (n *clusterNode) accept(ctx context.Context, clientID string, epoch uint64) error {
	if o := n.state.Owner(clientID); o == nil || len(o.Due) == 0 {
		return nil
	}
	result, err := n.c.Propose(ctx, fsm.AcceptCommand(clientID, epoch))
	switch {
	case errors.Is(err, ErrResultUnknown): // it was applied
	case err != nil:
		return refusal(fmt.Errorf("accept client: %w", err), packets.ServerUnavailable)
	case result != true:
		return errOutclaimed
	}
	n.awaitDueWills(ctx, clientID)
	return nil
}

// awaitDueWills returns when the wills of a client's earlier connections have been published, at
// the latest after dueWillTime. Otherwise such a will could replace what the client retains from
// now on.
func (n *clusterNode) awaitDueWills(ctx context.Context, clientID string) {
	ctx, cancel := context.WithTimeout(ctx, dueWillTime)
	defer cancel()
	for {
		if o := n.state.Owner(clientID); o == nil || len(o.Due) == 0 {
			return
		}
		if !sleep(ctx, dueWillTime/100) {
			return
		}
	}
}
