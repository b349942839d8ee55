package peer

import (
	"context"

	"github.com/shoalmq/shoal"
)

// Ask sends a cluster request to the node at an address, whatever its name is. The connection
// remains until Forget.
func (m *Mesh) Ask(ctx context.Context, addr string, request []byte) ([]byte, error) {
	m.mu.Lock()
	r := m.unnamed[addr]
	if m.closed {
		m.mu.Unlock()
		return nil, shoal.ErrClosed
	}
	if r == nil {
		r = newRemote(m, "at "+addr)
		r.addr = addr
		m.unnamed[addr] = r
	}
	m.mu.Unlock()
	client, err := r.controlClient()
	if err != nil {
		return nil, err
	}
	return m.call(ctx, client, anyNode, true, request)
}

// anyNode is the name in a call to an address whose node is not known.
const anyNode = ""

// Forget closes the connection of Ask to an address.
func (m *Mesh) Forget(addr string) {
	m.mu.Lock()
	r := m.unnamed[addr]
	delete(m.unnamed, addr)
	m.mu.Unlock()
	if r != nil {
		r.setDown(shoal.ErrClosed)
		r.disconnect()
	}
}
