package admin

import (
	"context"

	"github.com/shoalmq/shoal"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (h *Handler) consumerRoutes() {
	handle(h, reads("/consumers",
		"List what waits for the bridges, message rules and subscriptions of the application"), h.consumers)
	handle(h, changes("DELETE", "/consumers", "delete consumer",
		"Delete the messages and dead letters of a bridge or subscription that no node has"),
		h.deleteConsumer)
}

func (h *Handler) consumers(ctx context.Context, _ *call, _ nothing,
) (api.Page[api.Consumer], error) {
	list, err := h.cfg.Broker.Consumers(ctx)
	return api.Page[api.Consumer]{
		Items: each(list, func(c shoal.Consumer) api.Consumer { return api.Consumer(c) }),
	}, err
}

func (h *Handler) deleteConsumer(ctx context.Context, _ *call, in api.ConsumerRef,
) (nothing, error) {
	return nothing{}, h.cfg.Broker.DeleteConsumer(ctx, in.Name)
}
