package node

import (
	"context"
	"errors"

	"github.com/shoalmq/shoal/internal/base/codec"
)

// exchangesRequest asks which QoS 2 exchanges of a publisher a node knows. It has a membership
// index and the ClientID. The answer has the packet identifiers.
const exchangesRequest = "exchanges"

var errExchangesUnknown = errors.New("shoal: not all nodes can say which exchanges are open")

// OpenExchanges implements engine.Node. If a node fails meanwhile, its successors may have answered
// before they had its sessions, so the result is unknown.
func (n *clusterNode) OpenExchanges(ctx context.Context, clientID string) ([]uint16, error) {
	index := n.State().MembershipIndex()
	request := codec.AppendString(codec.AppendUint(nil, index), clientID)
	var ids []uint16
	for _, node := range n.State().Members() {
		answer, err := n.Ask(ctx, node, exchangesRequest, request)
		if err != nil {
			return nil, err
		}
		for r := codec.NewReader(answer); r.More(); {
			ids = append(ids, uint16(r.Uint()))
		}
	}
	if n.State().MembershipIndex() != index {
		return nil, errExchangesUnknown
	}
	return ids, nil
}

func (n *clusterNode) serveExchanges(ctx context.Context, _ string, request []byte,
) (answer []byte, _ error) {
	r := codec.NewReader(request)
	index := r.Uint()
	clientID := r.String()
	if r.Err() != nil {
		return nil, r.Err()
	}
	// The messages of a failed node must have reached their sessions, and its sessions be restored.
	if err := n.failovers.awaitDone(ctx, index); err != nil {
		return nil, err
	}
	if n.adoptions.hasUnread() {
		return nil, errExchangesUnknown // an unread session may have unrecorded entries
	}
	if err := n.Routing().Wait(ctx); err != nil {
		return nil, err
	}
	for _, id := range n.State().Delivered.PacketIDs(clientID) {
		answer = codec.AppendUint(answer, uint64(id))
	}
	return answer, nil
}
