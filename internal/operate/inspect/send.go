package inspect

import (
	"context"
	"math"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/state/record"
)

// sendName is the name of the request.
const sendName = "send"

type sendRequest struct {
	ClientID string
	Message  []byte // see record.AppendMessage
}

// Send gives a message to one client. Only ctx limits the wait, since the client sets the pace.
func (in *Inspector) Send(ctx context.Context, clientID string, m engine.Message) error {
	direct, err := in.b.NewDirectMessage(ctx, &m)
	if err != nil {
		return err
	}
	r := sendRequest{clientID, record.AppendMessage(nil, direct)}
	_, err = actOnClient(ctx, in, clientID, math.MaxInt64, in.send, r)
	return err
}

func (in *Inspector) serveSend(ctx context.Context, r sendRequest) (none, error) {
	encoded := codec.NewReader(r.Message)
	m := record.ReadMessage(encoded)
	if encoded.Err() != nil {
		return none{}, encoded.Err()
	}
	s, err := in.b.OwnedSession(ctx, r.ClientID)
	if err != nil {
		return none{}, err
	}
	return none{}, s.SendDirect(ctx, m)
}
