package engine

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	"github.com/shoalmq/shoal/internal/dedup"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
)

// queryGroups asks all nodes which shared groups have already had a message that its publisher
// sends again, and adds them to r.had. Until the exchange is over, only the node that gave the
// message to a member knows that for certain.
func (n *clusterNode) queryGroups(ctx context.Context, sc *batch) error {
	r := &sc.routed
	var groups []string
	for _, rt := range n.remote.index.Load().AppendMatches(nil, r.packet.TopicName) {
		if rt.Group != "" && !slices.Contains(groups, rt.Group) {
			groups = append(groups, rt.Group)
		}
	}
	groups = n.b.appendGroupsOf(groups, r.packet.TopicName)
	if len(groups) == 0 {
		return nil
	}
	m := r.message()
	for _, name := range groups {
		has, err := n.anyNodeDelivered(ctx, m, name)
		if err != nil {
			return err
		}
		if has {
			r.skipGroup(name)
		}
	}
	return nil
}

// anyNodeDelivered reports whether any node has given a message to a member of a group. If a node is lost
// meanwhile, the nodes that inherit its sessions may have answered before they had them, so all are
// asked again.
func (n *clusterNode) anyNodeDelivered(ctx context.Context, m *core.Message, group string) (bool, error) {
	to := dedup.GroupOf(group)
	for !n.state.Delivered.Has(m.Publisher, m.Origin, to) {
		step := n.state.Step()
		for _, node := range n.otherMembers() {
			if has, err := n.askDelivered(ctx, node, step, m, group); has || err != nil {
				return has, err
			}
		}
		has, err := n.hasDelivered(ctx, step, m.Publisher, m.Origin, group)
		if has || err != nil || n.state.Step() == step {
			return has, err
		}
	}
	return n.hasDelivered(ctx, n.state.Step(), m.Publisher, m.Origin, group)
}

// groupQueryTimeout is how long one node may take to answer callGroupHas.
const groupQueryTimeout = time.Second

// askDelivered asks one node until it answers or is lost.
func (n *clusterNode) askDelivered(ctx context.Context, node string, step uint64, m *core.Message,
	group string,
) (bool, error) {
	req := codec.AppendString(codec.AppendUint(newRequest(callGroupHas), step), m.Publisher)
	req = record.AppendOrigin(codec.AppendString(req, group), m.Origin)
	for {
		has, err := n.askDeliveredOnce(ctx, node, req)
		if err == nil || !n.isMember(node) {
			return has, nil
		}
		if !sleep(ctx, callRetryInterval) {
			return false, fmt.Errorf("ask node %s who has a message: %w", node, ctx.Err())
		}
	}
}

func (n *clusterNode) askDeliveredOnce(ctx context.Context, node string, req []byte) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, groupQueryTimeout)
	defer cancel()
	b, err := n.replicator.Call(ctx, node, req)
	if err != nil {
		return false, err
	}
	r, err := record.Open(b)
	if err != nil {
		return false, err
	}
	return r.Bool(), r.Err()
}

// serveGroupHas answers callGroupHas.
func (n *clusterNode) serveGroupHas(ctx context.Context, r *codec.Reader) ([]byte, error) {
	step, publisher, group, o := r.Uint(), r.String(), r.String(), record.ReadOrigin(r)
	if r.Err() != nil {
		return nil, r.Err()
	}
	has, err := n.hasDelivered(ctx, step, publisher, o, group)
	return codec.AppendBool(record.New(), has), err
}

// hasDelivered reports whether this node knows, after a step of the replicated log, that a member of a
// group has got a message.
func (n *clusterNode) hasDelivered(ctx context.Context, step uint64, publisher string, o *core.Origin,
	group string,
) (bool, error) {
	if err := n.routing.wait(ctx); err != nil {
		// Messages from a node that was lost since must reach their sessions first.
		return false, err
	}
	// With a shared store, this node knows which messages its adopted sessions had when it has read
	// them.
	if err := n.failovers.awaitDone(ctx, step); err != nil {
		return false, err
	}
	if err := n.failovers.await(ctx); err != nil {
		return false, err
	}
	if err := n.awaitRelay(ctx, publisher, o, group); err != nil {
		return false, err
	}
	to := dedup.GroupOf(group)
	if n.state.Delivered.HasLocally(publisher, o, to) {
		// The store may have failed when a member got the message.
		return true, n.b.flushStore(ctx)
	}
	return n.state.Delivered.Has(publisher, o, to) || n.state.ForgetIfOver(publisher, o), nil
}
