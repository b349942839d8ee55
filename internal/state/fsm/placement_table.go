package fsm

import (
	"iter"
	"maps"
	"slices"
)

// placementTable has the Placements by ClientID. Every node has one for each session, so those
// without wills are stored in a quarter of the memory.
type placementTable struct {
	full  map[string]*Placement
	plain map[string]*plainPlacement
	// creator is the last Creator that was stored. Clients of the same user share it.
	creator *Creator
	roles   map[roleKey]*role         // so that Placements share them
	view    *mapView[*plainPlacement] // that of State.view
}

// plainPlacement is a Placement that has no wills, and in which Node and Owner do not name
// different nodes.
type plainPlacement struct {
	role              *role
	creator           *Creator
	epoch, movedEpoch uint64
	packedSession
}

func (p *plainPlacement) clone() *plainPlacement { return new(*p) }

// role has the fields of a Placement that are the same for many clients. It never changes.
type role struct {
	node, owner      string
	failoverIndex    uint64
	earlierFailovers []uint64
}

// roleKey is a role in a form that can be compared.
type roleKey struct {
	node, owner   string
	failoverIndex uint64
	earlier       [MaxFailures]uint64
}

// maxRoles limits the roles that are remembered for sharing. Each failover brings new ones.
const maxRoles = 4096

func newPlacementTable() placementTable {
	return placementTable{
		full: make(map[string]*Placement), plain: make(map[string]*plainPlacement),
		creator: new(Creator), roles: make(map[roleKey]*role),
	}
}

// get returns the Placement of a client, or nil. It is inlined, so that the result can be on the
// caller's stack.
func (t *placementTable) get(id string) *Placement { return t.load(id, new(Placement)) }

// load is get. It may use the memory of into. If it were inlined, get would be too large for that.
//
//go:noinline
func (t *placementTable) load(id string, into *Placement) *Placement {
	if p := t.full[id]; p != nil {
		return p
	}
	if p, ok := t.plain[id]; ok {
		return p.expand(into)
	}
	return nil
}

func (p *plainPlacement) expand(into *Placement) *Placement {
	r := p.role
	*into = Placement{
		Node: r.node, Owner: r.owner, FailoverIndex: r.failoverIndex,
		EarlierFailovers: r.earlierFailovers, Creator: *p.creator, Epoch: p.epoch,
		MovedEpoch: p.movedEpoch,
	}
	return into
}

// set stores a copy of p. The session of the client must not be packed.
func (t *placementTable) set(id string, p *Placement) {
	t.view.save(id)
	if p.Will != nil || p.Successor != "" || len(p.Due) > 0 ||
		len(p.EarlierFailovers) > MaxFailures ||
		p.Node != "" && p.Owner != "" && p.Node != p.Owner {
		stored := *p
		t.full[id] = &stored
		delete(t.plain, id)
		return
	}
	stored := t.plain[id]
	if stored == nil {
		stored = &plainPlacement{creator: t.creator}
		t.plain[id] = stored
	}
	*stored = plainPlacement{
		role: t.shareRole(p), creator: t.shareCreator(id, p.Creator), epoch: p.Epoch,
		movedEpoch: p.MovedEpoch,
	}
	delete(t.full, id)
}

// shareRole returns the role of a Placement.
func (t *placementTable) shareRole(p *Placement) *role {
	key := roleKey{node: p.Node, owner: p.Owner, failoverIndex: p.FailoverIndex}
	copy(key.earlier[:], p.EarlierFailovers)
	if r := t.roles[key]; r != nil {
		return r
	}
	if len(t.roles) == maxRoles {
		clear(t.roles)
	}
	r := &role{p.Node, p.Owner, p.FailoverIndex, p.EarlierFailovers}
	t.roles[key] = r
	return r
}

// shareCreator returns a pointer to c, which must not be changed. It reuses that of the client's
// Placement or the last one, if it can.
func (t *placementTable) shareCreator(id string, c Creator) *Creator {
	if old, ok := t.plain[id]; ok && *old.creator == c {
		return old.creator
	}
	if *t.creator != c {
		t.creator = new(c)
	}
	return t.creator
}

func (t *placementTable) delete(id string) {
	t.view.save(id)
	delete(t.full, id)
	delete(t.plain, id)
}

// ids returns the ClientIDs, in no order.
func (t *placementTable) ids() []string {
	ids := make([]string, 0, len(t.full)+len(t.plain))
	return slices.AppendSeq(slices.AppendSeq(ids, maps.Keys(t.full)), maps.Keys(t.plain))
}

// all returns the Placements, in no order. The loop must not change the table, nor keep one.
func (t *placementTable) all() iter.Seq2[string, *Placement] {
	return func(yield func(string, *Placement) bool) {
		for id, p := range t.full {
			if !yield(id, p) {
				return
			}
		}
		var expanded Placement
		for id, p := range t.plain {
			if !yield(id, p.expand(&expanded)) {
				return
			}
		}
	}
}

// plainWhere returns the plain placements whose roles match, in no order. The loop may
// change them, but must not add or delete one.
//
// Nearly each placement is a miss of the processor's cache, and the log waits meanwhile. So a short
// loop reads many of them together, in which the misses overlap.
func (t *placementTable) plainWhere(matches func(*role) bool) iter.Seq2[string, *plainPlacement] {
	return func(yield func(string, *plainPlacement) bool) {
		var roles [128]*role
		batch := make([]keyed[*plainPlacement], 0, len(roles))
		left := len(t.plain)
		for id, p := range t.plain {
			batch = append(batch, keyed[*plainPlacement]{id, p})
			left--
			if len(batch) < len(roles) && left > 0 {
				continue
			}
			for i, e := range batch {
				roles[i] = e.value.role
			}
			for i, e := range batch {
				if matches(roles[i]) && !yield(e.key, e.value) {
					return
				}
			}
			batch = batch[:0]
		}
	}
}

// withWills returns at least those Placements that have a Will or Due wills.
func (t *placementTable) withWills() map[string]*Placement { return t.full }
