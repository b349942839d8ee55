package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"golang.org/x/sync/errgroup"

	"github.com/shoalmq/shoal"
)

// told is the response of one node.
type told struct {
	URL  string `json:"url"`
	Data string `json:"data" doc:"the JSON response of the node"`
	Err  string `json:"err"`
}

type comqttNodeFilters struct {
	Node string         `json:"node"`
	Data []comqttFilter `json:"data"`
}

type comqttPeer struct {
	Name string `json:"name"`
	Addr string `json:"addr"`
}

type comqttNodePath struct {
	Name string `json:"-" path:"name"`
}

const (
	maxAsked       = 16      // maximum number of concurrent requests
	maxAnswer      = 1 << 20 // bytes
	maxClusterList = 1000    // clients and retained messages, if no page is asked for
)

// The attributes of a node ([shoal.Node]) that [NodeOf] reads, beside those of package cluster.
const (
	// AttributeURL is the address of the node's handler, such as "http://192.0.2.1:8080".
	AttributeURL = "info"
	// AttributeGossipPort is the number of its port for gossip.
	AttributeGossipPort = "gossip"
)

// NodeOf converts a node for Config.Nodes.
func NodeOf(n shoal.Node) Node {
	host, grpc, _ := net.SplitHostPort(n.Attributes["peer"])
	_, raft, _ := net.SplitHostPort(n.Attributes["raft"])
	if _, err := strconv.Atoi(raft); err != nil {
		raft = grpc // raft has no port of its own
	}
	node := Node{
		Name: n.Name, Addr: host, URL: n.Attributes[AttributeURL],
		Tags: map[string]string{"raft-port": raft, "grpc-port": grpc, "http-port": ""},
	}
	if u, err := url.Parse(node.URL); err == nil {
		node.Tags["http-port"] = u.Port()
	}
	node.Port, _ = strconv.Atoi(n.Attributes[AttributeGossipPort]) // 0 if it is missing
	return node
}

// view is the cluster for one request.
type view struct {
	*call
	self   string
	nodes  []Node // those that are up
	status shoal.ClusterStatus
}

// handleCluster adds one of the paths that comqtt has only in a cluster.
func handleCluster[In, Out any](h *Handler, rt route,
	fn func(context.Context, *view, In) (Out, error),
) {
	handle(h, rt, func(ctx context.Context, c *call, in In) (out Out, err error) {
		v := &view{call: c, self: h.cfg.Self, nodes: []Node{}}
		v.status, err = h.cfg.Broker.ClusterStatus(ctx)
		switch {
		case h.cfg.Nodes != nil:
			v.nodes = append(v.nodes, h.cfg.Nodes()...)
		case err != nil:
			return out, err
		case !v.status.Clustered:
			return out, failf(http.StatusNotFound, "this broker is not a node of a cluster")
		default:
			for _, n := range v.status.Nodes {
				if n.State != shoal.NodeMissing {
					v.nodes = append(v.nodes,
						NodeOf(shoal.Node{Name: n.Name, Attributes: n.Attributes}))
				}
			}
		}
		if v.status.Clustered {
			v.self = v.status.Self
		}
		return fn(ctx, v, in)
	})
}

func (h *Handler) comqttClusterRoutes() {
	handleCluster(h, comqtt("GET", "/node/config", "", "Get the settings of this node"),
		func(_ context.Context, v *view, _ nothing) (map[string]any, error) {
			if h.cfg.NodeSettings != nil {
				return h.cfg.NodeSettings, nil
			}
			return map[string]any{"node-name": v.self}, nil
		})
	handleCluster(h, comqtt("DELETE", "/node/{name}", "leave cluster",
		"Let this node leave the cluster permanently, and stop"), h.leave)
	handleCluster(h, comqtt("GET", "/cluster/nodes", "", "List the nodes that are up"),
		func(_ context.Context, v *view, _ nothing) ([]Node, error) { return v.nodes, nil })
	for _, path := range []string{"/cluster/nodes", "/cluster/peers"} {
		handleCluster(h, comqtt("POST", path, "add node",
			"Confirm that a node has joined; nodes join by themselves"), joined)
	}
	handleCluster(h, comqtt("DELETE", "/cluster/peers/{name}", "remove node",
		"Remove a node that has failed or stopped"),
		func(ctx context.Context, _ *view, in comqttNodePath) (string, error) {
			return in.Name, h.cfg.Broker.RemoveNode(ctx, in.Name)
		})
	handleCluster(h, comqtt("GET", "/cluster/stat/overall", "", "Get the statistics of all nodes"),
		h.statistics("/api/v1/mqtt/stat/overall", func(f figures) any { return f }))
	handleCluster(h, comqtt("GET", "/cluster/stat/online", "", "Count the clients of each node"),
		h.statistics("/api/v1/mqtt/stat/online", func(f figures) any { return f.ClientsConnected }))
	handleCluster(h, comqtt("GET", "/cluster/clients", "", "List the clients of all nodes"),
		h.clusterClients)
	handleCluster(h, comqtt("GET", "/cluster/clients/{id}", "", "Ask all nodes for a client"),
		h.clusterClient)
	handleCluster(h, comqtt("GET", "/cluster/subscriptions", "",
		"Count the subscriptions of each node by filter"), h.clusterFilters)
	handleCluster(h, comqtt("GET", "/cluster/retained", "",
		"List the retained messages, which all nodes have, once"), h.clusterRetained)
	handleCluster(h, comqtt("POST", "/cluster/blacklist/{id}", "ban", "Ban a ClientID"),
		onAllNodes(h.addToBlacklist))
	handleCluster(h, comqtt("DELETE", "/cluster/blacklist/{id}", "unban",
		"Remove the ban of a ClientID"), onAllNodes(h.removeFromBlacklist))
}

func (h *Handler) leave(_ context.Context, v *view, in comqttNodePath) (string, error) {
	switch {
	case in.Name != v.self:
		return "", badRequestf("this is the node %q; only a node itself can leave. "+
			"DELETE /api/v1/cluster/peers/NAME removes one that has failed", v.self)
	case len(v.nodes) < 2:
		return "", failf(http.StatusConflict, "no other node is up, so this one cannot leave")
	case h.cfg.Leave == nil:
		return "", failf(http.StatusNotImplemented, "this program cannot be stopped by a request")
	}
	h.cfg.Leave()
	return in.Name, nil
}

func joined(_ context.Context, v *view, in comqttPeer) (comqttPeer, error) {
	if slices.ContainsFunc(v.nodes, func(n Node) bool { return n.Name == in.Name }) {
		return in, nil
	}
	return in, failf(http.StatusNotImplemented, "a node is not added from outside: start %.100q "+
		"with -members and the gossip address of this node, and it joins by itself", in.Name)
}

// tell returns the response of a node.
func tell(n Node, path string, data any) told {
	t := told{URL: n.URL + path}
	text, err := json.Marshal(data)
	t.Data = string(text) + "\n"
	if err != nil {
		t.Err = err.Error()
	}
	return t
}

// statistics returns a handler that gets a part of the figures of each node. A node that does not
// answer in the cluster, such as one that only Config.Nodes names, is asked by HTTP.
func (h *Handler) statistics(path string, part func(figures) any,
) func(context.Context, *view, nothing) ([]told, error) {
	return func(ctx context.Context, v *view, _ nothing) ([]told, error) {
		answers := make([]told, len(v.nodes))
		var g errgroup.Group
		g.SetLimit(maxAsked)
		for i, n := range v.nodes {
			at := slices.IndexFunc(v.status.Nodes, func(s shoal.NodeStatus) bool {
				return s.Name == n.Name && s.Answered
			})
			switch {
			case n.Name == v.self:
				answers[i] = tell(n, path, part(h.overall(ctx)))
			case at >= 0:
				answers[i] = tell(n, path, part(figuresOf(&v.status.Nodes[at])))
			default:
				g.Go(func() error {
					data, err := h.get(ctx, n, path)
					answers[i] = told{URL: n.URL + path, Data: string(data)}
					if err != nil {
						answers[i].Err = fmt.Sprintf("node %s: %v", n.Name, err)
					}
					return nil
				})
			}
		}
		return answers, g.Wait()
	}
}

func (h *Handler) get(ctx context.Context, n Node, path string) ([]byte, error) {
	if n.URL == "" {
		return nil, errors.New("it has no info listener")
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, n.URL+path, http.NoBody)
	if err != nil {
		return nil, err
	}
	if h.cfg.Token != "" {
		r.Header.Set("Authorization", "Bearer "+h.cfg.Token)
	}
	answer, err := h.cfg.Client.Do(r)
	if err != nil {
		return nil, err
	}
	defer func() { _ = answer.Body.Close() }() // errors do not matter after reading
	body, err := io.ReadAll(io.LimitReader(answer.Body, maxAnswer))
	if err != nil {
		return nil, err
	}
	if answer.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %.200s", answer.Status, body)
	}
	return body, nil
}

// forCluster returns the paging of a list without totals, which is long unless a page is asked for.
func (p comqttPaging) forCluster() comqttPaging {
	if p.Page == 0 && p.PageSize == 0 {
		return comqttPaging{Page: 1, PageSize: maxClusterList, Search: p.Search}
	}
	return p.limited()
}

// partial reports whether err says that nodes are missing in a list, and marks the response.
func (v *view) partial(err error) bool {
	if !errors.As(err, new(*shoal.UnansweredError)) {
		return false
	}
	v.truncated()
	return true
}

func (h *Handler) clusterClients(ctx context.Context, v *view, in comqttPaging,
) ([]comqttClient, error) {
	page, err := h.clientsOfNode(ctx, v.call, "", in.forCluster())
	if len(page.Items) == maxClusterList {
		v.truncated()
	}
	if v.partial(err) {
		err = nil
	}
	return page.Items, err
}

func (h *Handler) clusterClient(ctx context.Context, v *view, in comqttID) ([]told, error) {
	client, err := h.comqttClient(ctx, v.call, in.ID)
	if err != nil && !errors.Is(err, shoal.ErrNoSession) {
		return nil, err
	}
	path := "/api/v1/mqtt/clients/" + url.PathEscape(in.ID)
	owner := client.Node
	client.Node = ""
	return each(v.nodes, func(n Node) told {
		if err == nil && n.Name == owner {
			return tell(n, path, client)
		}
		return told{URL: n.URL + path, Err: errNoClient.Error()}
	}), nil
}

func (h *Handler) clusterFilters(ctx context.Context, v *view, _ nothing,
) ([]comqttNodeFilters, error) {
	counts, err := h.filterCounts(ctx, v.call, "")
	if err != nil && !v.partial(err) {
		return nil, err
	}
	return each(v.nodes, func(n Node) comqttNodeFilters {
		own := comqttNodeFilters{Node: n.Name, Data: []comqttFilter{}}
		for _, f := range counts {
			if count := f.Nodes[n.Name]; count > 0 {
				own.Data = append(own.Data, comqttFilter{f.TopicFilter, count})
			}
		}
		return own
	}), nil
}

func (h *Handler) clusterRetained(ctx context.Context, v *view, in comqttPaging,
) ([]comqttRetained, error) {
	page, err := h.comqttRetained(ctx, in.forCluster())
	if len(page.Items) == maxClusterList {
		v.truncated()
	}
	for i := range page.Items {
		page.Items[i].Node = v.self
	}
	return page.Items, err
}

// onAllNodes returns a handler that changes the blacklist once, since that is in effect on all
// nodes, and reports it for each of them.
func onAllNodes(change func(context.Context, *call, comqttID) (string, error),
) func(context.Context, *view, comqttID) ([]told, error) {
	return func(ctx context.Context, v *view, in comqttID) ([]told, error) {
		id, err := change(ctx, v.call, in)
		return each(v.nodes, func(n Node) told {
			return tell(n, "/api/v1/mqtt/blacklist/"+url.PathEscape(id), id)
		}), err
	}
}
