// Package admin has an [http.Handler] for those who operate a broker: health checks, metrics for
// Prometheus, an HTTP API and a dashboard.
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
// GET /api/v2/openapi.json describes the API, and so does docs/http-api.md. The program shoalctl
// uses it. The handler may be mounted below a prefix with [http.StripPrefix].
//
// # Access
//
// Everyone may use /livez and /readyz. Whatever shows payloads needs [RoleRead], and whatever
// changes something [RoleOperate], by a token ("Authorization: Bearer …") or by a user name and
// password. Changes are logged to Config.Logger with who has requested them.
//
// The other paths need RoleRead too. But if neither Config.Token nor Config.User is set, clients on
// the same machine may use them without credentials. They must use a loopback address as the host
// name, so that web pages from elsewhere cannot send requests through a local browser.
//
// # The dashboard
//
// Its files in the directory page are served as they are. They include uPlot 1.6.32 (MIT License,
// page/uplot/LICENSE). Their types are in JSDoc comments, which "make types" checks against those of
// the API.
package admin
