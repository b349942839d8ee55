package admin

import (
	"context"

	"github.com/shoalmq/shoal"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (h *Handler) rebalanceRoutes() {
	b := h.cfg.Broker
	handle(h, changes("POST", "/rebalance", "rebalance",
		"Start to even out the clients of the nodes, or only plan that"),
		func(ctx context.Context, _ *call, in api.RebalanceRequest) (api.Rebalance, error) {
			return rebalanceOf(b.Rebalance(ctx,
				shoal.RebalanceOptions{Rate: int(min(in.Rate, 1<<30)), DryRun: in.DryRun}))
		})
	handle(h, reads("/rebalance", "Describe the rebalance that is running, or the last one"),
		func(ctx context.Context, _ *call, _ nothing) (api.Rebalance, error) {
			return rebalanceOf(b.RebalanceStatus(ctx))
		})
	handle(h, changes("DELETE", "/rebalance", "stop rebalance", "Stop the rebalance"),
		func(ctx context.Context, _ *call, _ nothing) (api.Rebalance, error) {
			return rebalanceOf(b.StopRebalance(ctx))
		})
}

func rebalanceOf(s shoal.RebalanceStatus, err error) (api.Rebalance, error) {
	return api.Rebalance{
		Running: s.Running, Even: s.Even, Summary: s.Summary, Node: s.Node, StartedAt: s.StartedAt,
		EndedAt: s.EndedAt, Rate: s.Rate, Disconnected: s.Disconnected, Remaining: s.Remaining,
		Nodes: each(s.Nodes, func(n shoal.RebalanceNode) api.RebalanceNode {
			return api.RebalanceNode(n)
		}),
	}, err
}
