package node

import (
	"context"
	"fmt"
	"time"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/engine"
	"github.com/shoalmq/shoal/internal/broker/membership"
	"github.com/shoalmq/shoal/internal/state/dedup"
	"github.com/shoalmq/shoal/internal/state/record"
	core "github.com/shoalmq/shoal/internal/state/session"
)

// QueryGroups asks all nodes which shared groups have already received a message that its publisher
// sends again, and marks them to be skipped. Until the exchange is over, only the node that gave
// the message to a member knows that for certain.
func (n *clusterNode) QueryGroups(ctx context.Context, batch *engine.Batch) error {
	r := batch.Routed()
	var groups []string
	for _, rt := range n.remote.index.Load().AppendMatches(nil, r.Packet().TopicName) {
		if rt.Group != "" {
			groups = append(groups, rt.Group)
		}
	}
	groups = n.b.AppendGroupsOf(groups, r.Packet().TopicName)
	if len(groups) == 0 {
		return nil
	}
	m := r.Message()
	for _, name := range groups {
		has, err := n.anyNodeDelivered(ctx, m, name)
		if err != nil {
			return err
		}
		if has {
			r.SkipGroup(name)
		}
	}
	return nil
}

// anyNodeDelivered reports whether any node has given a message to a member of a group. If a node
// fails meanwhile, the nodes that restore its sessions may have answered before they had them, so
// all are asked again.
func (n *clusterNode) anyNodeDelivered(ctx context.Context, m *core.Message, group string,
) (bool, error) {
	to := dedup.GroupOf(group)
	for !n.State().Delivered.Has(m.Publisher, m.Origin, to) {
		index := n.State().MembershipIndex()
		for _, node := range n.OtherMembers() {
			if has, err := n.askDelivered(ctx, node, index, m, group); has || err != nil {
				return has, err
			}
		}
		has, err := n.hasDelivered(ctx, index, m.Publisher, m.Origin, group)
		if has || err != nil || n.State().MembershipIndex() == index {
			return has, err
		}
	}
	return n.hasDelivered(ctx, n.State().MembershipIndex(), m.Publisher, m.Origin, group)
}

// groupQueryTimeout is how long one node may take to answer CallGroupHas.
const groupQueryTimeout = time.Second

// askDelivered asks one node until it answers or fails.
func (n *clusterNode) askDelivered(ctx context.Context, node string, index uint64, m *core.Message,
	group string,
) (bool, error) {
	req := codec.AppendString(codec.AppendUint(membership.NewRequest(membership.CallGroupHas),
		index), m.Publisher)
	req = record.AppendOrigin(codec.AppendString(req, group), m.Origin)
	for {
		has, err := n.askDeliveredOnce(ctx, node, req)
		if err == nil || !n.IsMember(node) {
			return has, nil
		}
		if !syncx.Sleep(ctx, membership.CallRetryInterval) {
			return false, fmt.Errorf("ask node %s who has a message: %w", node, ctx.Err())
		}
	}
}

func (n *clusterNode) askDeliveredOnce(ctx context.Context, node string, req []byte) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, groupQueryTimeout)
	defer cancel()
	b, err := n.Replicator().Call(ctx, node, req)
	if err != nil {
		return false, err
	}
	r, err := record.Open(b)
	if err != nil {
		return false, err
	}
	return r.Bool(), r.Err()
}

// serveGroupHas answers CallGroupHas.
func (n *clusterNode) serveGroupHas(ctx context.Context, r *codec.Reader) ([]byte, error) {
	index := r.Uint()
	publisher := r.String()
	group := r.String()
	o := record.ReadOrigin(r)
	if r.Err() != nil {
		return nil, r.Err()
	}
	has, err := n.hasDelivered(ctx, index, publisher, o, group)
	return codec.AppendBool(record.New(), has), err
}

// hasDelivered reports whether this node knows, once it has applied a membership index, that a
// member of a group has got a message.
func (n *clusterNode) hasDelivered(ctx context.Context, index uint64, publisher string,
	o *core.Origin,
	group string,
) (bool, error) {
	if err := n.Routing().Wait(ctx); err != nil {
		// Messages from a node that failed since must reach their sessions first.
		return false, err
	}
	// With a shared store, this node knows which messages its restored sessions had when it has
	// read them.
	if err := n.failovers.awaitDone(ctx, index); err != nil {
		return false, err
	}
	if err := n.failovers.Await(ctx); err != nil {
		return false, err
	}
	if err := n.awaitRelay(ctx, publisher, o, group); err != nil {
		return false, err
	}
	to := dedup.GroupOf(group)
	if n.State().Delivered.HasLocally(publisher, o, to) {
		// The store may have failed when a member got the message.
		return true, n.b.FlushStore(ctx)
	}
	return n.State().Delivered.Has(publisher, o, to) || n.State().ForgetIfOver(publisher, o), nil
}
