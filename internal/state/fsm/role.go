package fsm

import "github.com/shoalmq/shoal/internal/base/codec"

// role has the fields of a Placement that are the same for many records. These have only its
// number, so a failover changes all of them by changing the role. Each node has its own numbers.
type role struct {
	node, owner      string
	failoverIndex    uint64
	earlierFailovers []uint64
	bucket           uint8 // see bucketOf
	records          int   // how many have the role, without the hidden ones
}

func roleOf(id string, p *Placement) role {
	return role{p.Node, p.Owner, p.FailoverIndex, p.EarlierFailovers, bucketOf(id), 0}
}

// expand sets p to a Placement with only the fields of the role.
func (r *role) expand(p *Placement) {
	*p = Placement{
		Node: r.node, Owner: r.owner, FailoverIndex: r.failoverIndex,
		EarlierFailovers: r.earlierFailovers,
	}
}

// failedOver returns the role after a failover at a membership index has given it to an owner.
func (r *role) failedOver(index uint64, owner string, inUse map[uint64]bool) role {
	var p Placement
	r.expand(&p)
	p.recordFailover(index, inUse)
	return role{"", owner, p.FailoverIndex, p.EarlierFailovers, r.bucket, r.records}
}

// appendKey appends the key of the role in State.roleNumbers.
func (r *role) appendKey(b []byte) []byte {
	b = codec.AppendString(codec.AppendString(append(b, r.bucket), r.node), r.owner)
	return appendNumbers(codec.AppendUint(b, r.failoverIndex), r.earlierFailovers)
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
	s.roleNumbers[string(now.appendKey(nil))] = number
}

func (s *State) forgetRoleKey(number uint32) {
	key := s.records.roles.items[number].appendKey(make([]byte, 0, 128))
	if known, ok := s.roleNumbers[string(key)]; ok && known == number {
		delete(s.roleNumbers, string(key))
	}
}
