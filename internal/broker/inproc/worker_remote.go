package inproc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/packets"
)

const (
	// handleRequest, followed by the name of a subscription, gives a message to the Worker of
	// another node. The answer comes when its Handler has returned.
	handleRequest = "handle/"
)

// The first byte of the answer to handleRequest.
const (
	answerHandled byte = iota
	answerRefused
	answerFailed   // the text of the error follows
	answerSetAside // the reason follows
)

// submitTo is submit for the Worker of any node. It returns nil for a message that is set aside.
func (w *Worker) submitTo(ctx context.Context, node string, q queued) error {
	if node == w.b.NodeName() {
		return w.keepIfSetAside(q, w.submit(ctx, q))
	}
	if !w.b.Serving() { // the other node may not know yet that this one is evicted
		return errNoLease
	}
	request, err := encodeJob(q)
	if err != nil { // the program has published it, with properties that no packet can have
		return errUnavailable
	}
	cl := w.b.Cluster()
	ctx, cancel := cl.ContextWhile(ctx, func() bool { return cl.IsMember(node) })
	defer cancel()
	answer, err := cl.Ask(ctx, node, handleRequest+w.name, request)
	if err != nil || len(answer) == 0 {
		return errUnavailable
	}
	switch answer[0] {
	case answerHandled:
		return nil
	case answerRefused:
		q.delivery.Refuse()
		return nil
	case answerSetAside:
		w.keep(&q.message, q.delivery, string(answer[1:]))
		return nil
	}
	return fmt.Errorf("%s (on node %s)", answer[1:], node)
}

// serve answers handleRequest. The context of the Handler also ends when the other node is evicted,
// because its successor then gets the message.
func (w *Worker) serve(ctx context.Context, from string, request []byte) ([]byte, error) {
	cl := w.b.Cluster()
	if !w.runs.Load() || w.b.IsDrained() || !cl.IsMember(from) {
		return nil, errUnavailable
	}
	q, err := decodeJob(request)
	if err != nil {
		return nil, err
	}
	source := new(remoteSource)
	q.delivery.Source = source
	ctx, cancel := cl.ContextWhile(ctx, func() bool { return cl.IsMember(from) })
	defer cancel()
	err = w.submit(ctx, q)
	if aside, ok := errors.AsType[*SetAsideError](err); ok {
		return w.answerForSetAside(aside), nil
	}
	switch {
	case errors.Is(err, errUnavailable):
		return nil, err
	case err != nil:
		text := redact.Text(redact.For(w.b.Logger().Handler(), err.Error()))
		return fmt.Appendf([]byte{answerFailed}, "%.400s", text), nil
	case source.refused.Load():
		return []byte{answerRefused}, nil
	}
	return []byte{answerHandled}, nil
}

// remoteSource is the Source of a message whose session is on another node.
type remoteSource struct{ refused atomic.Bool }

func (s *remoteSource) Finished(refused bool) { s.refused.Store(refused) }

// encodeJob returns the Stamp and the publisher of a message, followed by its PUBLISH packet.
func encodeJob(q queued) ([]byte, error) {
	m := &q.message
	b := codec.AppendUint(nil, q.delivery.ID.Origin)
	b = codec.AppendUint(b, q.delivery.ID.Number)
	b = codec.AppendUint(b, uint64(q.delivery.Arrived))
	b = codec.AppendString(b, m.Publisher)
	p := packets.Publish{
		TopicName: m.TopicName, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain,
		Properties: m.Properties,
	}
	if m.QoS > 0 {
		p.PacketID = 1
	}
	return p.Append(b, packets.V5)
}

func decodeJob(request []byte) (queued, error) {
	r := codec.NewReader(request)
	d := new(Delivery)
	d.ID.Origin = r.Uint()
	d.ID.Number = r.Uint()
	d.Arrived = int64(r.Uint())
	publisher := r.String()
	packet, err := packets.Read(bytes.NewReader(r.Rest()), packets.V5, len(request))
	p, ok := packet.(*packets.Publish)
	if err != nil || r.Err() != nil || !ok {
		return queued{}, errors.New("shoal: the message for a handler is malformed")
	}
	m := engine.Message{
		TopicName: p.TopicName, Payload: p.Payload, QoS: p.QoS, Retain: p.Retain,
		Properties: p.Properties, Publisher: publisher,
	}
	return queued{m, d}, nil
}
