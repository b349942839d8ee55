package admin

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/shoalmq/shoal"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/packets"
)

// reads returns the route of a request that changes nothing.
func reads(path, summary string) route {
	return route{pattern: "GET " + api.Prefix + path, role: RoleRead, summary: summary}
}

// changes returns the route of a request that changes something.
func changes(method, path, action, summary string) route {
	return route{
		pattern: method + " " + api.Prefix + path, role: RoleOperate, action: action,
		summary: summary,
	}
}

func (h *Handler) clientRoutes() {
	handle(h, reads("/clients", "List the sessions of all nodes"), h.clients)
	handle(h, reads("/client", "Describe one client"), h.client)
	handle(h, reads("/client/messages", "List the messages of a session, first those in flight"),
		h.queue)
	handle(h, changes("POST", "/client/disconnect", "disconnect",
		"Close the connection of a client; a persistent session stays"), h.disconnect)
	handle(h, changes("DELETE", "/client", "delete session",
		"Disconnect a client, and delete its subscriptions and messages"), h.deleteSession)
	handle(h, changes("DELETE", "/client/messages", "clear queue",
		"Drop the messages that wait in a session"), h.clearQueue)
	handle(h, changes("POST", "/client/subscriptions", "subscribe",
		"Add a subscription to a session"), h.subscribe)
	handle(h, changes("DELETE", "/client/subscriptions", "unsubscribe",
		"End a subscription of a session"), h.unsubscribe)
	handle(h, reads("/subscriptions", "List subscriptions, sorted by ClientID"), h.subscriptions)
	handle(h, reads("/filters", "List the topic filters that have subscribers"), h.filters)
	handle(h, reads("/groups", "List shared subscriptions, with members and backlog"), h.groups)
	handle(h, reads("/bans", "List the bans"), h.bans)
	handle(h, reads("/bans/preview", "Say which clients a ban would hit"), h.previewBan)
	handle(h, changes("POST", "/bans", "ban",
		"Disconnect and refuse a ClientID, a user or a network"), h.ban)
	handle(h, changes("DELETE", "/bans", "unban", "Remove a ban"), h.unban)
}

func (h *Handler) clients(ctx context.Context, _ *call, in api.ClientQuery,
) (api.Page[api.Client], error) {
	address, err := parseNetwork(in.Address)
	if err != nil {
		return api.Page[api.Client]{}, err
	}
	if err := shoal.CheckTenant(in.Tenant); in.Tenant != "" && err != nil {
		return api.Page[api.Client]{}, badRequestf("tenant: %v", err)
	}
	in.Prefix = shoal.TenantPrefix(in.Tenant) + in.Prefix
	p, err := h.cfg.Broker.ClientsPage(ctx, shoal.ClientQuery{
		Prefix: in.Prefix, Search: in.Search, User: in.User, Address: address, Node: in.Node,
		State: shoal.ClientState(in.State), MinQueued: in.MinQueued, Sort: in.Sort,
	}, shoal.Paging(in.Paging))
	page := pageOf(p, clientOf)
	for i := range page.Items {
		h.markBanned(&page.Items[i])
	}
	return page, err
}

func (h *Handler) client(ctx context.Context, _ *call, in api.ClientRequest,
) (api.ClientDetail, error) {
	d, err := h.cfg.Broker.Client(ctx, in.ClientID,
		shoal.ClientOptions{Payloads: in.Payloads, Ended: in.Ended})
	detail := detailOf(d)
	h.markBanned(&detail.Client)
	return detail, err
}

func (h *Handler) queue(ctx context.Context, _ *call, in api.QueueQuery,
) (api.Page[api.QueuedMessage], error) {
	p, err := h.cfg.Broker.QueuedMessagesPage(ctx,
		shoal.QueueQuery{ClientID: in.ClientID, Payloads: in.Payloads}, shoal.Paging(in.Paging))
	return pageOf(p, queuedOf), err
}

func (h *Handler) disconnect(ctx context.Context, _ *call, in api.DisconnectRequest,
) (nothing, error) {
	return nothing{}, h.cfg.Broker.Disconnect(ctx, in.ClientID, shoal.DisconnectOptions{
		ReasonCode: packets.ReasonCode(in.ReasonCode), Reason: in.Reason,
		ServerReference: in.ServerReference,
	})
}

func (h *Handler) deleteSession(ctx context.Context, _ *call, in api.ClientRef) (nothing, error) {
	return nothing{}, h.cfg.Broker.DeleteSession(ctx, in.ClientID)
}

func (h *Handler) clearQueue(ctx context.Context, _ *call, in api.ClientRef) (api.Count, error) {
	n, err := h.cfg.Broker.ClearQueue(ctx, in.ClientID)
	return api.Count{Count: n}, err
}

func (h *Handler) subscribe(ctx context.Context, _ *call, in api.SubscribeRequest,
) (nothing, error) {
	return nothing{}, h.cfg.Broker.SubscribeClient(ctx, in.ClientID, packets.Subscription{
		TopicFilter: in.Filter, QoS: packets.QoS(in.QoS), NoLocal: in.NoLocal,
		RetainAsPublished: in.RetainAsPublished, RetainHandling: in.RetainHandling,
	})
}

func (h *Handler) unsubscribe(ctx context.Context, _ *call, in api.UnsubscribeRequest,
) (nothing, error) {
	found, err := h.cfg.Broker.UnsubscribeClient(ctx, in.ClientID, in.Filter)
	if err == nil && !found {
		err = failf(http.StatusNotFound, "the client has no subscription with this filter")
	}
	return nothing{}, err
}

func (h *Handler) subscriptions(ctx context.Context, _ *call, in api.SubscriptionQuery,
) (api.Page[api.Subscription], error) {
	p, err := h.cfg.Broker.SubscriptionsPage(ctx, shoal.SubscriptionQuery{
		Filter: in.Filter, Topic: in.Topic, ClientID: in.ClientID, Node: in.Node,
	}, shoal.Paging(in.Paging))
	return pageOf(p, subscriptionOf), err
}

func (h *Handler) filters(ctx context.Context, _ *call, in api.FilterQuery,
) (api.Page[api.Filter], error) {
	p, err := h.cfg.Broker.FiltersPage(ctx,
		shoal.FilterQuery{Prefix: in.Prefix, Search: in.Search, Node: in.Node},
		shoal.Paging(in.Paging))
	return pageOf(p, filterOf), err
}

func (h *Handler) groups(ctx context.Context, _ *call, in api.FilterQuery,
) (api.Page[api.Group], error) {
	p, err := h.cfg.Broker.SharedGroupsPage(ctx,
		shoal.FilterQuery{Prefix: in.Prefix, Search: in.Search, Node: in.Node},
		shoal.Paging(in.Paging))
	return pageOf(p, groupOf), err
}

func (h *Handler) bans(ctx context.Context, _ *call, in api.BanQuery) (api.Page[api.Ban], error) {
	p, err := h.cfg.Broker.BansPage(ctx, in.Search, shoal.Paging(in.Paging))
	return pageOf(p, banOf), err
}

func parseBan(in api.BanRef) (shoal.Ban, error) {
	given := 0
	for _, field := range []string{in.ClientID, in.User, in.Address} {
		given += min(len(field), 1)
	}
	if given != 1 {
		return shoal.Ban{}, badRequestf("give exactly one of client_id, user and address")
	}
	address, err := parseNetwork(in.Address)
	return shoal.Ban{ClientID: in.ClientID, Principal: in.User, Address: address}, err
}

func (h *Handler) ban(ctx context.Context, _ *call, in api.BanRequest) (api.AddedBan, error) {
	ban, err := parseBan(in.BanRef)
	if err := cmp.Or(err, checkTexts("reason", in.Reason)); err != nil {
		return api.AddedBan{}, err
	}
	effect := h.effectOf(ctx, ban) // afterwards, the clean sessions are gone
	ban.Reason = in.Reason
	if in.Seconds > 0 {
		ban.Until = time.Now().Add(time.Duration(in.Seconds) * time.Second)
	}
	if !in.Replace {
		ban, err = h.extended(ctx, ban)
		if err != nil {
			return api.AddedBan{}, err
		}
	}
	return api.AddedBan{Ban: banOf(ban), Effect: effect}, h.cfg.Broker.Ban(ctx, ban)
}

func (h *Handler) unban(ctx context.Context, _ *call, in api.BanRef) (nothing, error) {
	ban, err := parseBan(in)
	if err != nil {
		return nothing{}, err
	}
	found, err := h.cfg.Broker.Unban(ctx, ban)
	if err == nil && !found {
		err = failf(http.StatusNotFound, "there is no such ban")
	}
	return nothing{}, err
}
