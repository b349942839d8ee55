// Package admin provides an [http.Handler] for operators: health checks, metrics for Prometheus, an
// HTTP API and a dashboard.
//
//	h, err := admin.New(admin.Config{Broker: b, Tokens: []admin.Token{
//		{Name: "anna", Role: admin.RoleOperate, Secret: secret},
//	}})
//	http.ListenAndServe("127.0.0.1:8080", h)
//
// The paths:
//
//	GET /livez      200, or 503 with the reason if only a restart helps
//	GET /readyz     200 while the broker serves clients or is a witness, otherwise 503 with the reason
//	GET /metrics    for Prometheus: the 17 names of comqtt, and others with the prefix shoal_
//	GET /           the dashboard, which loads nothing from other servers
//	/api/v2/…       clients, messages, nodes, explain, trace and backup, for the whole cluster
//	/api/v1/…       the paths of comqtt
//
// GET /api/v2/openapi.json describes the API, and so does docs/monitoring.md. The program shoalctl
// uses it. The handler may be mounted below a prefix with [http.StripPrefix].
//
// # Access
//
// Everyone may use /livez and /readyz. Requests that read need [RoleRead], and requests that change
// something need [RoleOperate]. A caller gets its role from a token ("Authorization: Bearer …") or
// from a user name and password. Changes are logged to Config.Logger together with who requested
// them.
//
// If neither Config.Token nor Config.User is set, clients on the same machine get health and
// metrics without credentials, but no lists; see also Config.OpenComqttLists. They must use a
// loopback address as the host name, so that web pages from elsewhere cannot send requests through
// a local browser.
//
// A watch, a trace, a download and an upload end when their token or their login does. A login ends
// within a minute when Config.User no longer accepts its password.
//
// Changes from web pages of other origins are refused, and there is no CORS. Below /api/v2, a wrong
// token gets 401 even where none is needed. After 10 failed attempts within a minute, an address
// gets 429 for the rest of that minute. Valid tokens of 26 characters or more still work, so that
// nobody behind the same proxy can lock the operator out.
//
// # Lists
//
// A cursor works on any node, and does not expire. The field unanswered names the nodes that have
// not answered within a second. A search, other than by prefix, reads for up to two seconds, so its
// page may be short. A sorted page examines all sessions for up to ten seconds, and a rate is
// measured since the previous one. Above 5,000 packets per second, long listings pause to leave the
// processors to the clients. A payload is returned in the field payload if it is valid UTF-8, and
// otherwise in payload_base64.
//
// # Errors and limits
//
// An error is {"error": "…"}, with one of these statuses:
//
//	400, 413  a mistake in the request; its body is too large
//	401, 403  no valid credentials; insufficient role, or another site
//	404, 405  no such path or item; the path has other methods
//	409       the item exists or has another version, or its state does not allow that
//	422       the broker refuses it, as for an access rule or a quota
//	429       too many failed attempts, or too many long requests
//	501       not possible with this program
//	503, 504  this node is not serving; another did not answer, and the change may have happened
//
// A JSON body may have 1 MiB. A page has 100 items by default, and at most 1,000. A response has
// the first 64 KiB of a payload. A request may take 30 s, and a trace, a watch or a drain may take
// an hour. A backup, a restore and the deletion of retained messages take as long as they need.
// Each node allows 16 watches and 16 traces for each role, and 16 other long requests. The role
// read gets 2 traces.
//
// # On a node that is not serving
//
// A node that is starting or cut off waits 5 s, and then answers 503 with the reason. Requests for
// users, tenants, rules, bans, delayed messages and backups may wait for their whole time limit.
// Only these paths work on such a node:
//
//   - Answered from the local state of this node and of the nodes that it can reach: /status,
//     /history, /listeners, /bridges, /settings, /trace, /node/drain, GET of /topic-metrics, GET
//     and DELETE of /rebalance, /api/v1/cluster/nodes, /api/v1/cluster/peers and
//     /api/v1/cluster/stat/…
//   - Answered from the sessions on these nodes, although other nodes may have taken them over: GET
//     of /clients, /client, /client/messages, /subscriptions, /filters, /groups, /explain,
//     /api/v1/mqtt/clients/…, /api/v1/mqtt/subscriptions, /api/v1/mqtt/topics,
//     /api/v1/cluster/clients/… and /api/v1/cluster/subscriptions
//   - For this node alone: /livez, /metrics, /openapi.json, /actions, /caller, /rules/try,
//     /dashboard/…, /api/v1/node/…, /api/v1/mqtt/config and /api/v1/mqtt/stat/…
//   - For the source of users, which is outside the cluster: /api/v1/auth/…
//
// # The dashboard
//
// Its files in the directory page are served as they are. They include uPlot 1.6.32 (MIT License,
// page/uplot/LICENSE). Their types are in JSDoc comments, which "make types" checks against those of
// the API.
package admin
