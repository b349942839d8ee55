package gossip

import (
	"slices"

	"github.com/hashicorp/memberlist"

	"github.com/shoalmq/shoal/cluster/internal/format"
)

// delegate is the interface through which memberlist calls a Gossip. Its methods are called with
// memberlist's locks held.
type delegate Gossip

func (d *delegate) NodeMeta(int) []byte { return format.AppendNode(nil, d.cfg.Describe()) }

func (d *delegate) NotifyMsg([]byte) {}

func (d *delegate) GetBroadcasts(int, int) [][]byte { return nil }

func (d *delegate) LocalState(bool) []byte { return nil }

func (d *delegate) MergeRemoteState([]byte, bool) {}

// NotifyJoin, NotifyUpdate and NotifyLeave are called with memberlist's lock held.
func (d *delegate) NotifyJoin(n *memberlist.Node) { (*Gossip)(d).recordMember(n) }

func (d *delegate) NotifyUpdate(n *memberlist.Node) { (*Gossip)(d).recordMember(n) }

func (d *delegate) NotifyLeave(n *memberlist.Node) {
	g := (*Gossip)(d)
	g.foundMu.Lock()
	delete(g.found, n.Name)
	g.foundMu.Unlock()
	g.notify()
}

func (g *Gossip) recordMember(n *memberlist.Node) {
	g.foundMu.Lock()
	g.found[n.Name] = memberInfo{meta: slices.Clone(n.Meta), addr: n.Address()}
	g.foundMu.Unlock()
	g.notify()
}
