package fsm

import (
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
)

// ClientIDs returns the ClientIDs that have a session on any node, in order. With persistent, it
// leaves out the sessions that end with their connections.
func (s *State) ClientIDs(persistent bool) (ids []string) {
	for id, c := range s.view().all {
		hasOwner := c.placement != nil && c.placement.Owner != ""
		if hasOwner && (!persistent || c.session != nil && c.session.Expiry > 0) {
			ids = append(ids, strings.Clone(id))
		}
	}
	return ids
}

// LastWill returns the latest will of a client that is not over, nil if there is none.
func (s *State) LastWill(clientID string) []byte {
	if list := s.Placement(clientID).wills(); len(list) > 0 {
		return list[len(list)-1].Will
	}
	return nil
}

// WillCommand is WillsCommand for one will, which has its delay if the client has a session.
func WillCommand(clientID string, epoch uint64, will []byte) []byte {
	b := codec.AppendUint(codec.AppendString(nil, clientID), epoch)
	return WillsCommand(codec.AppendBytes(codec.AppendBool(b, false), will))
}
