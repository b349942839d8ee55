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
	// batchRequest is handleRequest for several messages.
	batchRequest = "handle-batch/"
)

// The first byte of the answer to handleRequest or batchRequest.
const (
	answerHandled byte = iota
	answerRefused
	answerFailed   // the text of the error follows
	answerSetAside // the reason follows
	answerEach     // the batch is handled, and the answer for each message follows with its length
)

// submitTo is submit for the Worker of any node.
func (w *Worker) submitTo(ctx context.Context, node string, items []*Item) error {
	for _, it := range items {
		it.Delivery.aside.Store(nil) // of a call that has failed
	}
	if node == w.b.NodeName() {
		return w.submit(ctx, items)
	}
	if !w.b.Serving() { // the other node may not know yet that this one is evicted
		return errNoLease
	}
	cl := w.b.Cluster()
	name := handleRequest
	if len(items) > 1 {
		name = batchRequest
	}
	request, err := encodeJob(items)
	if err != nil { // the program has published it, with properties that no packet can have
		return errUnavailable
	}
	ctx, cancel := cl.ContextWhile(ctx, func() bool { return cl.IsMember(node) })
	defer cancel()
	answer, err := cl.Ask(ctx, node, name+w.name, request)
	if err != nil || len(answer) == 0 {
		return errUnavailable
	}
	return applyAnswer(answer, node, items)
}

// applyAnswer does to the messages what the Handler of another node has done to their copies, and
// returns the result of that Handler.
func applyAnswer(answer []byte, node string, items []*Item) error {
	switch answer[0] {
	case answerHandled:
		return nil
	case answerRefused:
		items[0].Delivery.Refuse()
		return nil
	case answerSetAside:
		return &SetAsideError{Reason: string(answer[1:])}
	case answerEach:
		r := codec.NewReader(answer[1:])
		for _, it := range items {
			switch one := r.Bytes(); {
			case len(one) == 0:
				return errUnavailable
			case one[0] == answerRefused:
				it.Delivery.Refuse()
			case one[0] == answerSetAside:
				it.Delivery.SetAside(string(one[1:]))
			}
		}
		return nil
	}
	return fmt.Errorf("%s (on node %s)", answer[1:], node)
}

// serve answers handleRequest and batchRequest. The context of the Handler also ends when the other
// node is evicted, because its successor then gets the messages.
func (w *Worker) serve(ctx context.Context, from string, request []byte) ([]byte, error) {
	cl := w.b.Cluster()
	if !w.runs.Load() || w.b.IsDrained() || !cl.IsMember(from) {
		return nil, errUnavailable
	}
	items, err := decodeJob(request)
	if err != nil {
		return nil, err
	}
	ctx, cancel := cl.ContextWhile(ctx, func() bool { return cl.IsMember(from) })
	defer cancel()
	switch err := w.submit(ctx, items); {
	case isSetAside(err):
		return w.answerForSetAside(w.reasonOf(err)), nil
	case errors.Is(err, errUnavailable):
		return nil, err
	case err != nil:
		return fmt.Appendf([]byte{answerFailed}, "%.400s", w.redacted(err)), nil
	}
	return w.answerForHandled(items), nil
}

// answerForHandled returns the answer for the results of decodeJob, after a call that has returned
// nil.
func (w *Worker) answerForHandled(items []*Item) []byte {
	if len(items) > 1 {
		answer := []byte{answerEach}
		for i := range items {
			answer = codec.AppendBytes(answer, w.answerForHandled(items[i:i+1]))
		}
		return answer
	}
	d := &items[0].Delivery
	if reason := d.aside.Load(); reason != nil {
		return w.answerForSetAside(*reason)
	}
	if d.Source.(*remoteSource).refused.Load() {
		return []byte{answerRefused}
	}
	return []byte{answerHandled}
}

// redacted returns the text of a Handler's error without secrets.
func (w *Worker) redacted(err error) string {
	return redact.Text(redact.For(w.b.Logger().Handler(), err.Error()))
}

// remoteSource is the Source of a message whose session is on another node.
type remoteSource struct{ refused atomic.Bool }

func (s *remoteSource) Finished(refused bool) { s.refused.Store(refused) }

// markUser comes before the user of a message in a job. No packet starts with this byte.
const markUser = 0

// encodeJob returns for each message its Stamp, its publisher, its user if it has one, and its
// PUBLISH packet.
func encodeJob(items []*Item) (b []byte, err error) {
	for _, it := range items {
		m, d := &it.Message, &it.Delivery
		b = codec.AppendUint(b, d.ID.Origin)
		b = codec.AppendUint(b, d.ID.Number)
		b = codec.AppendUint(b, uint64(d.Arrived))
		b = codec.AppendString(b, m.Publisher)
		if m.User != "" {
			b = codec.AppendString(append(b, markUser), m.User)
		}
		p := packets.Publish{
			TopicName: m.TopicName, Payload: m.Payload, QoS: m.QoS, Retain: m.Retain,
			Properties: m.Properties,
		}
		if m.QoS > 0 {
			p.PacketID = 1
		}
		if b, err = p.Append(b, packets.V5); err != nil {
			return nil, err
		}
	}
	return b, nil
}

// decodeJob returns at least one message. Each has a remoteSource.
func decodeJob(request []byte) (items []*Item, _ error) {
	for len(request) > 0 || len(items) == 0 {
		r := codec.NewReader(request)
		it := &Item{Delivery: Delivery{Source: new(remoteSource)}}
		it.Delivery.ID.Origin = r.Uint()
		it.Delivery.ID.Number = r.Uint()
		it.Delivery.Arrived = int64(r.Uint())
		publisher := r.String()
		var user string
		encoded := r.Rest()
		if len(encoded) > 0 && encoded[0] == markUser {
			r = codec.NewReader(encoded[1:])
			user, encoded = r.String(), r.Rest()
		}
		rest := bytes.NewReader(encoded)
		packet, err := packets.Read(rest, packets.V5, len(request))
		p, ok := packet.(*packets.Publish)
		if err != nil || r.Err() != nil || !ok {
			return nil, errors.New("shoal: the message for a handler is malformed")
		}
		it.Message = engine.Message{
			TopicName: p.TopicName, Payload: p.Payload, QoS: p.QoS, Retain: p.Retain,
			Properties: p.Properties, Publisher: publisher, User: user,
		}
		items = append(items, it)
		request = request[len(request)-rest.Len():]
	}
	return items, nil
}
