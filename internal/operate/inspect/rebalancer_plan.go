package inspect

import (
	"cmp"
	"slices"
	"time"
)

// nodeLoad is what a node says of its clients.
type nodeLoad struct {
	Node      string
	Reference string    // its Server Reference
	Now       time.Time // its clock
	Serving   bool      // and not drained
	Full      bool      // it refuses new clients
	Connected int
	// Movable is how many of these may be disconnected. It is counted only on request.
	Movable int
}

// participant is one node in a rebalance.
type participant struct {
	nodeLoad
	began                        time.Time // by the node's clock
	before, target, disconnected int
}

// excess returns how many connections the node has to close.
func (s *participant) excess() int { return max(0, min(s.Connected-s.target, s.Movable)) }

// plan has the nodes that take part, sorted by name.
type plan []*participant

// newPlan leaves out the nodes that do not serve, and those that would get clients and refuse them.
func newPlan(loads []nodeLoad) (p plan) {
	for _, l := range loads {
		if l.Serving {
			p = append(p, &participant{nodeLoad: l, began: l.Now, before: l.Connected})
		}
	}
	nodes := len(p)
	total := p.connected()
	p = slices.DeleteFunc(p, func(s *participant) bool {
		return s.Full && s.Connected*nodes < total
	})
	p.setTargets()
	return p
}

func (p plan) sum(of func(*participant) int) (n int) {
	for _, s := range p {
		n += of(s)
	}
	return n
}

func (p plan) connected() int { return p.sum(func(s *participant) int { return s.Connected }) }
func (p plan) remaining() int { return p.sum((*participant).excess) }

func (p plan) disconnected() int {
	return p.sum(func(s *participant) int { return s.disconnected })
}

// surplus returns the number of clients above the targets.
func (p plan) surplus() int {
	return p.sum(func(s *participant) int { return max(0, s.Connected-s.target) })
}

// away estimates how many of the clients that were disconnected have not come back.
func (p plan) away() int {
	before := p.sum(func(s *participant) int { return s.before })
	return max(0, min(before-p.connected(), p.disconnected()))
}

// setTargets spreads the clients evenly. Clients that are offline count, or else slow ones would
// lower the targets, and too many would be sent after them. The fullest nodes keep the remainder.
func (p plan) setTargets() {
	total := p.connected() + p.away()
	fullest := slices.SortedStableFunc(slices.Values(p), func(a, b *participant) int {
		return cmp.Compare(b.Connected, a.Connected)
	})
	for i, s := range fullest {
		s.target = total / len(p)
		if i < total%len(p) {
			s.target++
		}
	}
}

// even reports whether the nodes differ by at most a tenth of the average, or by one client.
func (p plan) even() bool {
	if len(p) == 0 {
		return true
	}
	least, most := p[0].Connected, 0
	for _, s := range p {
		least, most = min(least, s.Connected), max(most, s.Connected)
	}
	return most-least <= max(1, p.connected()/len(p)/10)
}

// move sends one client from a node to another.
type move struct{ from, to *participant }

// moves returns up to n moves, each from the fullest node to the emptiest one at that time. No node
// gives more than its excess, even if the others then still lack clients that are offline.
func (p plan) moves(n int) (list []move) {
	gives, gets := make(map[*participant]int), make(map[*participant]int)
	over := func(s *participant) int { return s.Connected - gives[s] + gets[s] - s.target }
	for len(list) < n {
		var m move
		for _, s := range p {
			if gives[s] < s.excess() && (m.from == nil || over(s) > over(m.from)) {
				m.from = s
			}
			if over(s) < 0 && (m.to == nil || over(s) < over(m.to)) {
				m.to = s
			}
		}
		if m.from == nil || m.to == nil {
			break
		}
		gives[m.from]++
		gets[m.to]++
		list = append(list, m)
	}
	return list
}
