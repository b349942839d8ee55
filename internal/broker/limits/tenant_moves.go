package limits

import "time"

// A client that connects to another node counts on both until its old connection has ended. When
// many move, as after the restart of a gateway, the sum of the counts stays too high for long. A
// client that has closed its old connection would then find its place taken.
//
// So a node says in its answer whether one of its clients is leaving. If one is, and the tenant
// seems full, the next count also asks for the ClientIDs, and counts each once. That takes time
// with many clients, which is why it is not done always.

const (
	// clientsRequest is countRequest with the ClientIDs.
	clientsRequest = "tenant-clients"
	// longestMove is how long a client counts as leaving, in case the other node has refused it.
	longestMove = 15 * time.Second
)

// noteLeaving records that another node has asked about a client which is connected here.
func (t *tenant) noteLeaving(clientID string, now time.Time) {
	if t.leaving == nil {
		t.leaving = make(map[string]time.Time)
	}
	t.leaving[clientID] = now
}

// hasLeaving reports whether a client of this node is connecting to another one.
func (t *tenant) hasLeaving(now time.Time) bool {
	for clientID, since := range t.leaving {
		if now.Sub(since) < longestMove {
			return true
		}
		delete(t.leaving, clientID)
	}
	return false
}

// listClients returns the clients that have or reserve a connection on this node, for
// clientSet.
func (t *tenant) listClients() (list []byte) {
	for _, places := range t.clients {
		list = places[0].hash.appendTo(list)
	}
	for p := range t.reservations.connecting {
		list = p.hash.appendTo(list)
	}
	return list
}

// countEachOnce removes the clients that are counted twice from the connections of the other nodes.
// The caller holds Tenants.mu.
func (t *tenant) countEachOnce(others *peerCounts, p *TenantAdmission) {
	delete(others.clients, p.hash)
	for _, places := range t.clients {
		delete(others.clients, places[0].hash)
	}
	others.counts[connections] = int64(len(others.clients))
}
