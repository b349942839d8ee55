package admin

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net/http"
	"strings"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/topics"
)

// The sizes of comqtt's lists.
const (
	defaultPageSize = 20
	maxPageSize     = 100
	// maxUnpaged is the length of lists without pages. If there is more, the response has the
	// header X-Truncated.
	maxUnpaged = 10_000
)

type comqttPaging struct {
	Page     int    `json:"page,omitempty" doc:"from 1"`
	PageSize int    `json:"page_size,omitempty" doc:"default 20, at most 100"`
	Search   string `json:"search,omitempty"`
}

type comqttPage[T any] struct {
	Items    []T `json:"items"`
	Total    int `json:"total"`
	Page     int `json:"page"`
	PageSize int `json:"page_size"`
}

type comqttClient struct {
	ID              string   `json:"id"`
	IP              string   `json:"ip"`
	Online          bool     `json:"online"`
	Username        string   `json:"username"`
	TopicFilters    []string `json:"topic_filters"`
	ProtocolVersion int      `json:"protocol_version"`
	SessionClean    bool     `json:"session_clean"`
	WillTopicName   string   `json:"will_topic_name"`
	WillPayload     string   `json:"will_payload" doc:"empty without credentials"`
	WillRetain      bool     `json:"will_retain"`
	InflightCount   int      `json:"inflight_count" doc:"messages that are queued or in flight"`
	ConnectedAt     string   `json:"connected_at" doc:"RFC 3339; empty if it is unknown"`
	BytesReceived   uint64   `json:"bytes_received"`
	BytesSent       uint64   `json:"bytes_sent"`
	KeepAlive       uint16   `json:"keepalive"`
	Node            string   `json:"node,omitempty" doc:"only in the list of the cluster"`
}

type comqttFilter struct {
	Filter string `json:"filter"`
	Count  int    `json:"count"`
}

type comqttLevel struct {
	Name        string         `json:"name"`
	Subscribers int            `json:"subscribers"`
	Children    []*comqttLevel `json:"children"`
}

type comqttRetained struct {
	Topic    string `json:"topic"`
	Payload  string `json:"payload"`
	QoS      int    `json:"qos"`
	ClientID string `json:"client_id"`
	Created  int64  `json:"created" doc:"Unix time"`
	Node     string `json:"node,omitempty" doc:"only in the list of the cluster"`
}

type comqttMessage struct {
	TopicName string `json:"topic_name"`
	Payload   string `json:"payload,omitempty" audit:"-"`
	Retain    bool   `json:"retain,omitempty"`
	QoS       uint8  `json:"qos,omitempty"`
}

// comqttEcho is a comqttMessage with all its fields.
type comqttEcho struct {
	TopicName string `json:"topic_name"`
	Payload   string `json:"payload"`
	Retain    bool   `json:"retain"`
	QoS       uint8  `json:"qos"`
}

type comqttID struct {
	ID string `json:"id" path:"id"`
}

type comqttTopicPath struct {
	Topic string `json:"-" path:"topic"`
}

// comqttOptions has those options of comqtt that have an equivalent.
type comqttOptions struct {
	Capabilities comqttCapabilities
	InlineClient bool
}

type comqttCapabilities struct {
	MaximumSessionExpiryInterval uint32
	MaximumClientWritesPending   int
	MaximumPacketSize            uint32
	MaximumInflight              uint16
	ReceiveMaximum               uint16
	TopicAliasMaximum            uint16
}

// comqtt returns the route of one of comqtt's paths. Those with an action change something.
func comqtt(method, path, action, summary string) route {
	rt := route{pattern: method + " /api/v1" + path, role: RoleRead, action: action, summary: summary}
	if action != "" {
		rt.role = RoleOperate
	}
	rt.statistics = strings.Contains(path, "/stat/") || path == "/cluster/nodes" && action == ""
	rt.comqttList = action == "" && !strings.HasSuffix(path, "/retained")
	return rt
}

// comqttRoutes adds the paths of comqtt below /api/v1/mqtt. They describe this node, but what they
// change is changed in the whole cluster.
func (h *Handler) comqttRoutes() {
	handle(h, comqtt("GET", "/mqtt/config", "", "Get the limits of the broker"), h.comqttConfig)
	handle(h, comqtt("GET", "/mqtt/stat/overall", "", "Get the statistics of this node"),
		func(ctx context.Context, _ *call, _ nothing) (figures, error) {
			return h.overall(ctx), nil
		})
	handle(h, comqtt("GET", "/mqtt/stat/online", "", "Count the connected clients of this node"),
		func(context.Context, *call, nothing) (int, error) {
			return online(h.cfg.Broker.Metrics()), nil
		})
	handle(h, comqtt("GET", "/mqtt/clients", "", "List the clients of this node"), h.comqttClients)
	handle(h, comqtt("GET", "/mqtt/clients/{id}", "", "Describe a client of this node"),
		h.comqttOwnClient)
	handle(h, comqtt("POST", "/mqtt/clients/{id}/disconnect", "disconnect",
		"Disconnect a client, on whichever node it is"), h.comqttDisconnect)
	handle(h, comqtt("GET", "/mqtt/subscriptions", "", "Count this node's subscriptions by filter"),
		h.comqttFilters)
	handle(h, comqtt("GET", "/mqtt/topics", "", "Get the filters of this node as a tree"),
		h.comqttTopics)
	handle(h, comqtt("GET", "/mqtt/retained", "", "List the retained messages"),
		func(ctx context.Context, _ *call, in comqttPaging) (comqttPage[comqttRetained], error) {
			return h.comqttRetained(ctx, in.limited())
		})
	handle(h, comqtt("DELETE", "/mqtt/retained/{topic...}", "delete retained",
		"Delete one retained message, on all nodes"), h.comqttDeleteRetained)
	handle(h, comqtt("GET", "/mqtt/blacklist", "", "List the banned ClientIDs"), h.blacklist)
	handle(h, comqtt("POST", "/mqtt/blacklist/{id}", "ban", "Ban a ClientID, on all nodes"),
		h.addToBlacklist)
	handle(h, comqtt("DELETE", "/mqtt/blacklist/{id}", "unban", "Remove the ban of a ClientID"),
		h.removeFromBlacklist)
	handle(h, comqtt("POST", "/mqtt/message", "publish", "Publish a message"),
		func(ctx context.Context, c *call, in comqttMessage) (comqttEcho, error) {
			_, err := h.publish(ctx, c, adminapi.PublishRequest{
				Topic: in.TopicName, QoS: in.QoS, Retain: in.Retain,
				Payload: adminapi.Payload{UTF8: in.Payload},
			})
			return comqttEcho(in), err
		})
}

func (h *Handler) comqttConfig(context.Context, *call, nothing) (comqttOptions, error) {
	l := h.cfg.Broker.Limits()
	return comqttOptions{InlineClient: true, Capabilities: comqttCapabilities{
		MaximumSessionExpiryInterval: l.SessionExpiryMaximum,
		MaximumPacketSize:            l.MaximumPacketSize,
		MaximumClientWritesPending:   l.QueuedMessages, MaximumInflight: l.InFlight,
		ReceiveMaximum: l.ReceiveMaximum, TopicAliasMaximum: l.TopicAliasMaximum,
	}}, nil
}

// limited returns the paging with its defaults and limits.
func (p comqttPaging) limited() comqttPaging {
	p.Page = max(p.Page, 1)
	p.PageSize = min(cmp.Or(p.PageSize, defaultPageSize), maxPageSize)
	return p
}

// paged returns one page of the items for which texts returns something that contains the search.
// total is the number of all items. Without a search, it saves counting them.
func paged[T any](all iter.Seq2[T, error], p comqttPaging, total int, texts func(T) []string,
) (comqttPage[T], error) {
	page := comqttPage[T]{Items: []T{}, Page: p.Page, PageSize: p.PageSize}
	search := strings.ToLower(p.Search)
	for item, err := range all {
		if err != nil {
			return page, err
		}
		if !strings.Contains(strings.ToLower(strings.Join(texts(item), "\x00")), search) {
			continue
		}
		if page.Total/p.PageSize == p.Page-1 {
			page.Items = append(page.Items, item)
		}
		page.Total++
		if search == "" && len(page.Items) == p.PageSize {
			page.Total = max(page.Total, total)
			break
		}
	}
	return page, nil
}

// self returns the name of this node in its cluster, or "" for a single broker.
func (h *Handler) self(ctx context.Context) (string, error) {
	if name, ok := h.name.Load().(string); ok {
		return name, nil
	}
	s, err := h.cfg.Broker.ClusterStatus(ctx)
	if err == nil {
		h.name.Store(s.Self)
	}
	return s.Self, err
}

func (h *Handler) comqttClients(ctx context.Context, c *call, in comqttPaging,
) (comqttPage[comqttClient], error) {
	self, err := h.self(ctx)
	if err != nil {
		return comqttPage[comqttClient]{}, err
	}
	page, err := h.clientsOfNode(ctx, c, self, in.limited())
	for i := range page.Items {
		page.Items[i].Node = ""
	}
	return page, err
}

// clientsOfNode lists the clients of a node, or of all nodes for "".
func (h *Handler) clientsOfNode(ctx context.Context, c *call, node string, p comqttPaging,
) (comqttPage[comqttClient], error) {
	b := h.cfg.Broker
	found, err := paged(b.Clients(ctx, shoal.ClientQuery{Node: node, Search: p.Search}), p,
		b.Metrics().Sessions, func(c shoal.Client) []string { return []string{c.ClientID, c.User} })
	page := comqttPage[comqttClient]{[]comqttClient{}, found.Total, p.Page, p.PageSize}
	for _, listed := range found.Items {
		client, err := h.comqttClient(ctx, c, listed.ClientID)
		if errors.Is(err, shoal.ErrNoSession) {
			continue // it has ended since
		} else if err != nil {
			return page, err
		}
		page.Items = append(page.Items, client)
	}
	return page, err
}

func (h *Handler) comqttClient(ctx context.Context, c *call, id string) (comqttClient, error) {
	d, err := h.cfg.Broker.Client(ctx, id, shoal.ClientOptions{Payloads: c.who.role != roleNone})
	client := comqttClient{
		ID: d.ClientID, IP: d.Address, Online: d.State == shoal.ClientConnected, Username: d.User,
		TopicFilters: each(d.Subscribed, func(s shoal.ClientSubscription) string {
			return s.TopicFilter
		}),
		ProtocolVersion: int(d.Version), SessionClean: d.CleanStart, KeepAlive: d.KeepAlive,
		InflightCount: d.Queued + d.InFlight, BytesReceived: d.BytesReceived,
		BytesSent: d.BytesSent,
		Node:      d.Node,
	}
	if !d.ConnectedAt.IsZero() {
		client.ConnectedAt = d.ConnectedAt.Format(time.RFC3339)
	}
	if w := d.Will; w != nil {
		client.WillTopicName = w.TopicName
		client.WillPayload = string(w.Payload)
		client.WillRetain = w.Retain
	}
	return client, err
}

var errNoClient = failf(http.StatusNotFound, "client not found")

func (h *Handler) comqttOwnClient(ctx context.Context, c *call, in comqttID) (comqttClient, error) {
	self, err := h.self(ctx)
	if err != nil {
		return comqttClient{}, err
	}
	client, err := h.comqttClient(ctx, c, in.ID)
	if errors.Is(err, shoal.ErrNoSession) || err == nil && client.Node != self {
		err = errNoClient
	}
	client.Node = ""
	return client, err
}

type comqttDisconnected struct {
	ID string `json:"id"`
}

func (h *Handler) comqttDisconnect(ctx context.Context, _ *call, in comqttID,
) (comqttDisconnected, error) {
	err := h.cfg.Broker.Disconnect(ctx, in.ID, shoal.DisconnectOptions{})
	switch {
	case errors.Is(err, shoal.ErrNoSession):
		err = errNoClient
	case errors.Is(err, shoal.ErrNotConnected):
		err = nil
	}
	return comqttDisconnected(in), err
}

// filterCounts returns the first filters of a node, or of all nodes for "".
func (h *Handler) filterCounts(ctx context.Context, c *call, node string,
) (counts []shoal.FilterCount, _ error) {
	for f, err := range h.cfg.Broker.Filters(ctx, shoal.FilterQuery{Node: node}) {
		if err != nil {
			return counts, err
		}
		if len(counts) == maxUnpaged {
			c.truncated()
			break
		}
		counts = append(counts, f)
	}
	return counts, nil
}

func (c *call) truncated() { c.w.Header().Set("X-Truncated", "true") }

func (h *Handler) comqttFilters(ctx context.Context, c *call, _ nothing) ([]comqttFilter, error) {
	self, err := h.self(ctx)
	if err != nil {
		return nil, err
	}
	counts, err := h.filterCounts(ctx, c, self)
	return each(counts, func(f shoal.FilterCount) comqttFilter {
		return comqttFilter{f.TopicFilter, f.Subscriptions}
	}), err
}

func (h *Handler) comqttTopics(ctx context.Context, c *call, _ nothing) (*comqttLevel, error) {
	filters, err := h.comqttFilters(ctx, c, nothing{})
	type edge struct {
		parent *comqttLevel
		name   string
	}
	root := &comqttLevel{Children: []*comqttLevel{}}
	levels := make(map[edge]*comqttLevel)
	for _, f := range filters {
		if len(levels) > 10*maxUnpaged {
			c.truncated()
			break
		}
		level := root
		for _, name := range strings.SplitN(f.Filter, "/", maxPageSize) { // limits the nesting
			key := edge{level, name}
			level = levels[key]
			if level == nil {
				level = &comqttLevel{Name: name, Children: []*comqttLevel{}}
				levels[key] = level
				key.parent.Children = append(key.parent.Children, level)
			}
		}
		level.Subscribers += f.Count
	}
	return root, err
}

func (h *Handler) comqttRetained(ctx context.Context, p comqttPaging,
) (comqttPage[comqttRetained], error) {
	b := h.cfg.Broker
	found, err := paged(b.RetainedMessages(ctx, shoal.RetainedQuery{Payloads: true}), p,
		b.Metrics().RetainedMessages, func(m shoal.MessageInfo) []string {
			return []string{m.TopicName}
		})
	items := each(found.Items, func(m shoal.MessageInfo) comqttRetained {
		return comqttRetained{
			Topic: m.TopicName, Payload: string(m.Payload), QoS: int(m.QoS), ClientID: m.Publisher,
			Created: time.Now().Add(-m.Age).Unix(),
		}
	})
	return comqttPage[comqttRetained]{items, found.Total, p.Page, p.PageSize}, err
}

func (h *Handler) comqttDeleteRetained(ctx context.Context, _ *call, in comqttTopicPath,
) (comqttTopic, error) {
	if err := topics.ValidateName(in.Topic); err != nil {
		return comqttTopic{}, badRequestf("%v; DELETE %s/retained takes a filter", err,
			adminapi.Prefix)
	}
	_, err := h.cfg.Broker.DeleteRetained(ctx, in.Topic)
	return comqttTopic(in), err
}

func (h *Handler) blacklist(ctx context.Context, _ *call, _ nothing) ([]string, error) {
	if err := inventory.Of(h.cfg.Broker).AwaitCurrent(ctx); err != nil {
		return nil, err
	}
	ids := []string{}
	for _, ban := range h.cfg.Broker.Bans() {
		if ban.ClientID != "" {
			ids = append(ids, ban.ClientID)
		}
	}
	return ids, nil
}

func (h *Handler) addToBlacklist(ctx context.Context, _ *call, in comqttID) (string, error) {
	ban, err := h.extended(ctx, shoal.Ban{ClientID: in.ID})
	if err != nil {
		return "", err
	}
	return in.ID, h.cfg.Broker.Ban(ctx, ban)
}

func (h *Handler) removeFromBlacklist(ctx context.Context, _ *call, in comqttID) (string, error) {
	_, err := h.cfg.Broker.Unban(ctx, shoal.Ban{ClientID: in.ID})
	return in.ID, err
}
