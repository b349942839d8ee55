package fsm

import "github.com/shoalmq/shoal/internal/base/codec"

// ClientIDs returns the ClientIDs that have a session on any node, in no order. With persistent, it
// leaves out the sessions that end with their connections.
func (s *State) ClientIDs(persistent bool) (ids []string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for id, p := range s.placements.all() {
		if p.Owner != "" && (!persistent || s.session(id) != nil && s.session(id).Expiry > 0) {
			ids = append(ids, id)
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
