package admin

import (
	"cmp"
	"context"
	"net/http"

	"github.com/shoalmq/shoal/hook/delayed"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

func (h *Handler) delayedRoutes() {
	handle(h, reads("/delayed", "List the delayed messages, sorted by their times"), h.delayed)
	handle(h, changes("DELETE", "/delayed", "cancel delayed", "Cancel a delayed message"),
		h.cancelDelayed)
}

var errNoDelays = failf(http.StatusNotImplemented, "delayed publishing is off; the server's key "+
	"is delayed.enabled, and an application sets admin.Config.Delayed")

func (h *Handler) delayed(ctx context.Context, _ *call, in api.DelayedQuery,
) (none api.Page[api.DelayedMessage], _ error) {
	if h.cfg.Delayed == nil {
		return none, errNoDelays
	}
	p, err := h.cfg.Delayed.List(ctx, in.Cursor, cmp.Or(in.Limit, 100))
	items := each(p.Messages, func(d delayed.Message) api.DelayedMessage {
		m := &d.Message
		item := api.DelayedMessage{
			ID: d.ID, Due: d.Due.UTC(), Key: d.Key, Topic: m.TopicName, QoS: int(m.QoS),
			Retain: m.Retain, Publisher: m.Publisher, User: m.User, Size: len(m.Payload),
		}
		if in.Payloads {
			item.Payload = api.PayloadOf(m.Payload[:min(item.Size, maxPayload)], item.Size)
		}
		return item
	})
	return api.Page[api.DelayedMessage]{Items: items, Next: p.Next}, err
}

func (h *Handler) cancelDelayed(ctx context.Context, _ *call, in api.DelayedRef) (nothing, error) {
	if h.cfg.Delayed == nil {
		return nothing{}, errNoDelays
	}
	found, err := h.cfg.Delayed.Cancel(ctx, in.ID)
	if err == nil && !found {
		err = failf(http.StatusNotFound, "no delayed message with the ID %.80q waits; it may have "+
			"been published", in.ID)
	}
	return nothing{}, err
}
