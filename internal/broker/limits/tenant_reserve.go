package limits

import (
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// Nodes that count a tenant at the same moment must not give out the same free place. So a node
// reserves the place before it asks the others, and its own answers include its reservations. Of
// two nodes, at least one then sees the other's client.
//
// Both may see each other and find no space. They then cancel their reservations, and count again
// one after the other. A client reserves only while there seems to be space for it, because the
// devices that keep trying at a full tenant would otherwise hide each place that becomes free.

// reservations counts the places that are reserved on this node.
type reservations struct {
	places     counts
	newcomers  int64                         // the clients that are not returning
	connecting map[*TenantAdmission]struct{} // those that reserve a connection
}

// add adds the demand of a client if n is 1, and removes it if n is -1.
func (r *reservations) add(p *TenantAdmission, d demand, n int64) {
	if r.connecting == nil {
		r.connecting = make(map[*TenantAdmission]struct{})
	}
	delete(r.connecting, p)
	if d.connection && n > 0 {
		r.connecting[p] = struct{}{}
	}
	r.places[connections] = int64(len(r.connecting))
	if d.session {
		r.places[sessions] += n
	}
	if !d.returning {
		r.newcomers += n
	}
}

// reservePolicy says whether a place is reserved while the tenant is counted.
type reservePolicy int

const (
	reserveIfLikely reservePolicy = iota // at the first count; see isLikely
	reserveAlways                        // the last count has found room
	reserveNever                         // the last count has found none
)

// errNotReserved means that there was space, which another node may be giving out too. No client
// gets this error.
var errNotReserved = &errs.Error{ReasonCode: packets.ServerBusy}

// isLikely reports whether the last reports of the other nodes leave space for a demand. They do
// not say how many places are free while those of a failed node are held. The caller holds
// Limiter.mu.
func (t *tenant) isLikely(d demand, known *peerCounts, now time.Time) bool {
	if !d.returning && now.Before(t.heldUntil) {
		return false
	}
	return t.checkRoom(d, known, now) == nil
}

// leastBackoff is the shortest time between the turns of two nodes.
const leastBackoff = 20 * time.Millisecond

// backoff returns the pause after a reservation has found no space. The nodes take turns in the
// order of their names. A turn has two counts, each about as long as the last one.
func (l *Tenants) backoff(lastCount time.Duration) time.Duration {
	turn := min(2*lastCount, countTimeout) + leastBackoff
	pause := turn / 2 // for the others to cancel
	for _, node := range l.otherNodes() {
		if node < l.cluster.Name() {
			pause += turn
		}
	}
	return pause
}

// ownerOf returns the node of a cluster that has the session of a client, or "".
func (l *Tenants) ownerOf(clientID string) string {
	if l.cluster == nil {
		return ""
	}
	if p := l.cluster.State().Placement(clientID); p != nil {
		return p.Owner
	}
	return ""
}

// without returns a copy of nodes that lacks one of them.
func without(nodes []string, node string) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(other string) bool { return other == node })
}
