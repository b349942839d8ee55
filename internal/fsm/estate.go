package fsm

import (
	"hash/fnv"
	"slices"

	"github.com/shoalmq/shoal/internal/session"
)

// FailoverPlan is what a lost node leaves: its sessions with their wills, and its routes. They are
// distributed among the other nodes, the heirs. The steps are
//
//	e := s.Open(lost, adopter) // e.Candidates may inherit
//	s.Lose(step, e, self)      // e.Heirs inherit the sessions; those of self are in e.Sessions
//	s.Bequeath(e)              // the heirs inherit the routes
//
// Between the steps, the node that applies them can make sure that messages on their way arrive in
// order.
type FailoverPlan struct {
	Failed string
	// Successor inherits everything that belongs to no session, and all sessions if there are no
	// other heirs. If a node has restarted at once, it is its own Adopter.
	Successor string
	shared    []string // the heirs, in order; nil if the Adopter inherits everything
	noted     bool     // the loss is recorded already
	// Routes has, for each heir and TopicFilter, how many of the inherited sessions have
	// subscribed.
	Routes map[string]map[string]int
	// Sessions are those that the applying node inherits.
	Sessions []FailoverSession
}

// FailoverSession is a session that a node inherits.
type FailoverSession struct {
	ClientID  string
	Stored    *Session // must not be changed
	Placement Placement
	// Served is the epoch of the last claim with which the lost node served the client, 0 if the
	// client had disconnected since.
	Served uint64
}

// PlanFailover returns the Estate of a node, with its heirs.
func (s *State) PlanFailover(lost, adopter string) *FailoverPlan {
	s.mu.RLock()
	defer s.mu.RUnlock()
	e := &FailoverPlan{Failed: lost, Successor: adopter, Routes: map[string]map[string]int{adopter: {}}}
	if lost == adopter || !s.isMember(adopter) {
		return e
	}
	for _, name := range sortedNames(s.members) {
		if name != lost {
			e.shared = append(e.shared, name)
		}
	}
	return e
}

// PlanRejoin returns the Estate of a node that has come back. It gets what had no heir.
func (s *State) PlanRejoin(node string) *FailoverPlan {
	return &FailoverPlan{
		Failed: node, Successor: node, noted: true, Routes: map[string]map[string]int{node: {}},
	}
}

// SuccessorOf returns the node that inherits the session of a client.
func (e *FailoverPlan) SuccessorOf(clientID string) string {
	if len(e.shared) == 0 {
		return e.Successor
	}
	h := fnv.New32a()
	_, _ = h.Write([]byte(clientID))
	return e.shared[h.Sum32()%uint32(len(e.shared))]
}

// give records the routes of a session that an heir inherits.
func (e *FailoverPlan) give(heir string, k *Session) {
	if e.Routes[heir] == nil {
		e.Routes[heir] = make(map[string]int)
	}
	for filter := range k.Subscriptions {
		e.Routes[heir][filter]++
	}
}

// Candidates returns the names of the nodes that may inherit sessions.
func (e *FailoverPlan) Candidates() []string {
	if len(e.shared) == 0 {
		return []string{e.Successor}
	}
	return e.shared
}

// Successors returns the names of the nodes that inherit sessions, in order.
func (e *FailoverPlan) Successors() []string { return sortedNames(e.Routes) }

// ReassignSessions gives the sessions and wills of a lost node to its heirs, in a step. Sessions that are not
// kept end. self is the node that applies this.
func (s *State) ReassignSessions(step uint64, e *FailoverPlan, self string) {
	s.mu.Lock()
	if s.store.Restorer == e.Failed {
		s.store.Restorer = e.Successor
	}
	for id, o := range s.owners {
		s.loseOne(step, e, self, id, o)
	}
	heirs := e.Successors()
	for _, name := range heirs {
		if m, is := s.members[name]; is {
			m.FailedOver = step
			s.members[name] = m
		}
	}
	if !e.noted {
		s.noteLoss(e.Failed, Failure{Successors: heirs, Index: step})
	}
	s.mu.Unlock()
	if len(e.shared) == 0 {
		e.Routes[e.Successor] = s.RouteCounts(e.Failed)
	}
}

// loseOne is Lose for one client. The caller holds s.mu.
func (s *State) loseOne(step uint64, e *FailoverPlan, self, id string, o *Placement) {
	heir := e.SuccessorOf(id)
	isDue := slices.ContainsFunc(o.Due, func(d DueWill) bool { return d.Node == e.Failed })
	if !isDue && o.Node != e.Failed && o.Owner != e.Failed && o.Successor != e.Failed {
		return
	}
	now := *o
	if isDue {
		now.Due = slices.Clone(o.Due)
		for i := range now.Due {
			if d := &now.Due[i]; d.Node == e.Failed {
				d.Node, d.FailedOver = heir, true
			}
		}
	}
	if o.Successor == e.Failed {
		now.Successor = heir
	}
	if o.Node == e.Failed {
		now.Node = ""
		switch {
		case o.isConnecting():
			now.Will = nil
		case o.Will != nil && o.Successor == "":
			now.Successor = heir
		}
	}
	if o.Owner == e.Failed {
		now.Owner = ""
		if k := s.changeable(id); k != nil {
			served := k.claimed
			k.suspend()
			if now.Node == heir && !k.HasEnded() {
				k.claimed, k.DisconnectedAt = now.Epoch, 0 // it serves the client without another claim
			}
			now.Owner = heir
			now.inheritedIn(step)
			e.give(heir, k)
			if heir == self {
				e.Sessions = append(e.Sessions, FailoverSession{id, k.share(), now, served})
			}
		} else {
			s.Delivered.EndAll(id, s.now())
		}
	}
	s.replaceOwner(id, &now)
}

// ReassignRoutes gives each heir the routes of the sessions that it has inherited, and removes the routes
// of the lost node. The heirs correct their routes soon after. A node that is its own heir keeps
// its routes.
func (s *State) ReassignRoutes(e *FailoverPlan) {
	if e.Failed == e.Successor {
		return
	}
	for _, heir := range e.Successors() {
		for filter, members := range e.Routes[heir] {
			s.inheritRoute(heir, filter, members)
		}
	}
	s.dropRoutes(e.Failed)
}

func (s *State) inheritRoute(heir, filter string, members int) {
	s.mu.RLock()
	own := s.routes[heir][filter]
	s.mu.RUnlock()
	switch {
	case isShared(filter) && own != nil:
		m := own.Members
		s.SetRoute(heir, filter, Members{m.All + members, m.Online, m.Queuing + members})
	case isShared(filter):
		s.SetRoute(heir, filter, Members{All: members, Queuing: members})
	case own == nil:
		s.SetRoute(heir, filter, Members{All: 1})
	}
}

// Stored returns the kept session of a client in the form in which its home can restore it, nil if
// there is none or if node is not its home.
func (s *State) Stored(node, clientID string) *FailoverSession {
	s.mu.Lock()
	defer s.mu.Unlock()
	k, o := s.kept[clientID], s.owners[clientID]
	if k == nil || o == nil || o.Owner != node {
		return nil
	}
	return &FailoverSession{ClientID: clientID, Stored: k.share(), Placement: *o}
}

// Numbers returns the numbers of the messages of a kept session up to a number, in order.
func (s *State) Numbers(clientID string, upTo uint64) (list []uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	k := s.kept[clientID]
	if k == nil {
		return nil
	}
	for i := range k.Entries {
		if e := &k.Entries[i]; e.State != session.Done && e.Seq <= upTo {
			list = append(list, e.Seq)
		}
	}
	return list
}

// Share makes entries of a session refer to the messages that the State has. A message for many
// sessions is then in memory only once.
func (s *State) Share(clientID string, entries []session.Entry) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	k := s.kept[clientID]
	if k == nil {
		return
	}
	for i := range entries {
		e := &entries[i]
		if at, ok := FindEntry(k.Entries, e.Seq); ok {
			if m := k.Entries[at].Msg; m != nil && m.ID == e.Msg.ID {
				e.Msg = m
			}
		}
	}
}
