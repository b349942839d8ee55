package peer

import (
	"context"

	"google.golang.org/protobuf/proto"
)

// carrier carries one stream of a link: frames in one direction, and acknowledgements in the other.
type carrier interface {
	// send sends the message that next returns, and reports whether there was one. The messages
	// leave in the order of the calls of next.
	send(next func() proto.Message) (sent bool, err error)
	// trySend is send for any goroutine. It never waits, and so may not call next.
	trySend(next func() proto.Message) (sent bool)
	recv(m proto.Message) error
	// hasUnread reports whether a further message has begun to arrive, if that is known.
	hasUnread() bool
	// Context ends when the stream is broken.
	Context() context.Context
}

// sendOne sends a message on a carrier.
func sendOne(c carrier, m proto.Message) error {
	_, err := c.send(func() proto.Message { return m })
	return err
}

// grpcStream is either end of a gRPC stream.
type grpcStream interface {
	SendMsg(m any) error
	RecvMsg(m any) error
	Context() context.Context
}

// grpcCarrier is a carrier on which one goroutine sends.
type grpcCarrier struct{ grpcStream }

func (c grpcCarrier) send(next func() proto.Message) (bool, error) {
	m := next()
	if m == nil {
		return false, nil
	}
	return true, c.SendMsg(m)
}

func (grpcCarrier) trySend(func() proto.Message) bool { return false }

func (c grpcCarrier) recv(m proto.Message) error { return c.RecvMsg(m) }

func (grpcCarrier) hasUnread() bool { return false }
