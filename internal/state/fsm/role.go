package fsm

import "github.com/shoalmq/shoal/internal/base/codec"

// role has the fields of a Placement that are the same for many records, and what a failover must
// know of them. These have only its number, so a failover changes all of them by changing the role.
// Each node has its own numbers.
type role struct {
	node, owner, successor string // at most one name, and "" for the others
	failoverIndex          uint64
	earlierFailovers       []uint64
	bucket                 uint8 // see bucketOf
	traits                 traits
	// endedAt is the logical time at which the sessions have ended with their node, if they are not
	// stored. Otherwise it is 0. See failover_ended.go.
	endedAt uint64
	records int // how many have the role, without the hidden ones
}

// traits are bits that describe the clients of a role.
type traits byte

const (
	storedTrait traits = 1 << iota // the record has a Session
	willTrait                      // the record has a will
	// absentTrait means that an eviction below ConnectedLevel changes only the role, too.
	absentTrait
	// ownerFailedTrait means that the Session in the record lacks the effect of markOwnerFailed.
	ownerFailedTrait
)

func (r *role) has(t traits) bool { return r.traits&t != 0 }

// roleOf returns the role of a client that can be packed. sess may be nil.
func (s *State) roleOf(id string, p *Placement, sess *Session) role {
	r := role{
		node: p.Node, owner: p.Owner, successor: p.Successor, failoverIndex: p.FailoverIndex,
		earlierFailovers: p.EarlierFailovers, bucket: bucketOf(id),
	}
	if p.Will != nil {
		r.traits |= willTrait
	}
	if sess == nil {
		return r
	}
	r.traits |= storedTrait
	if s.countsAsAbsent(p, sess) && (sess.claimed == 0 || sess.MaybeSentUpTo == sess.Top) {
		r.traits |= absentTrait
	}
	return r
}

// expand sets p to a Placement with only the fields of the role.
func (r *role) expand(p *Placement) {
	*p = Placement{
		Node: r.node, Owner: r.owner, Successor: r.successor, FailoverIndex: r.failoverIndex,
		EarlierFailovers: r.earlierFailovers,
	}
}

// names reports whether a failure of a node changes the role.
func (r *role) names(node string) bool {
	return r.node == node || r.owner == node || r.successor == node
}

// isEmpty reports whether the records count as deleted; see Placement.isEmpty.
func (r *role) isEmpty() bool { return r.node == "" && r.owner == "" && !r.has(willTrait) }

// failedOver returns a role that names a failed node, after the failover at a membership index. It
// has the effect that reassignClient has on each of the clients.
func (s *State) failedOver(r role, index uint64, plan *FailoverPlan, successor string) role {
	if r.successor != "" || r.node != "" && r.has(willTrait) {
		r.successor = successor
	}
	r.node = ""
	switch {
	case r.has(storedTrait):
		var p Placement
		r.expand(&p)
		p.recordFailover(index, plan.inUse)
		r.failoverIndex, r.earlierFailovers = p.FailoverIndex, p.EarlierFailovers
		r.owner = successor
		r.traits |= ownerFailedTrait
		plan.deferTo(successor)
	case r.owner != "":
		r.owner = ""
		r.endedAt = s.now()
		plan.hasEnded = true
	}
	return r
}

// appendKey appends the key of the role in State.roleNumbers.
func (r *role) appendKey(b []byte) []byte {
	b = codec.AppendString(append(b, r.bucket, byte(r.traits)), r.node)
	b = codec.AppendString(codec.AppendString(b, r.owner), r.successor)
	b = codec.AppendUint(codec.AppendUint(b, r.endedAt), r.failoverIndex)
	return appendNumbers(b, r.earlierFailovers)
}

// acquireRole returns the number of a role for one more record. The caller holds s.mu, as for all
// methods in this file.
func (s *State) acquireRole(r role) uint32 {
	key := r.appendKey(make([]byte, 0, 128))
	number, ok := s.roleNumbers[string(key)]
	if !ok {
		r.records = 0
		number = s.records.roles.add(r)
		s.roleNumbers[string(key)] = number
	}
	s.records.roles.items[number].records++
	return number
}

// releaseRole undoes acquireRole.
func (s *State) releaseRole(number uint32) {
	r := &s.records.roles.items[number]
	r.records--
	if r.records == 0 {
		s.forgetRoleKey(number)
		s.records.roles.remove(number)
	}
}

// changeRole changes the role of all records that have its number. Several numbers may then have
// equal roles, and new records get one of them.
func (s *State) changeRole(number uint32, now role) {
	s.forgetRoleKey(number)
	s.records.roles.items[number] = now
	s.roleNumbers[string(now.appendKey(make([]byte, 0, 128)))] = number
}

func (s *State) forgetRoleKey(number uint32) {
	key := s.records.roles.items[number].appendKey(make([]byte, 0, 128))
	if known, ok := s.roleNumbers[string(key)]; ok && known == number {
		delete(s.roleNumbers, string(key))
	}
}
