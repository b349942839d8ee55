// Package http authenticates clients with an HTTP service.
//
//	a, err := http.New(http.Config{
//		AuthURL: "https://users.example.com/mqtt/auth",
//		ACLURL:  "https://users.example.com/mqtt/acl",
//	})
//	b, err := shoal.New(shoal.WithAuthenticator(a), …)
//
// # Requests
//
// By default, a login request has the fields user_name, client_id and password, and a request
// for rules has the field name. They are sent as a JSON object, as a form, or in the query of a
// GET request. Prefer POST, because servers and proxies write queries to their logs, and thus
// the passwords.
//
// Config.AuthFields, ACLFields and Headers can contain templates with the following
// placeholders. Headers, and ACLFields without PerTopic, support only ${name}.
//
//	${name} ${user_name} ${client_id}    of the client; name is the one that Source.Login,
//	                                     or Source.ACL, selects
//	${password} ${remote_ip} ${listener} in login requests
//	${common_name}                       of the client's certificate, in login requests
//	${topic} ${action} ${qos} ${retain}  in requests about a single topic
//
// Connections are reused. Redirects are not followed. A request is cancelled after
// Source.Timeout.
//
// # Responses
//
// The status codes 401 and 403 refuse the client or the topic, and 204 allows it. 404 refuses a
// login. From any other URL than AuthURL, 404 does not count as a decision, because a router also
// returns it while the service is being deployed. With 200, the body is a JSON object:
//
//	{"result": "allow", "name": "ann", "superuser": false, "attributes": {"tenant": "t1"},
//	 "rules": [{"allow": "both", "topic": "a/%u/#"}], "expires": 1767225600}
//
// result is allow or deny. For a topic it can also be ignore, which leaves the decision to
// Source.AllowUnmatched. The other fields are optional and only for logins. If the response has
// rules, the service is not asked for rules later.
//
// Other status codes from 400 to 499 reject the request, and a login is then refused with Server
// unavailable (0x88), whatever Source.WhenDown says. After 408 or 429, a connected client keeps the
// permissions that it had (see shoal.Authorizer). The others, such as 404, may mean that the user
// was deleted. The client then stays connected, but nothing passes from or to it until the service
// decides: messages of QoS 1 and 2 wait, and those of QoS 0 are dropped.
//
// The service counts as down if it cannot be reached, does not answer in time, or answers 503.
// After any other failure, such as 500 or a closed connection, the request is sent again with
// "shoal-probe" as name, password and topic. The service counts as down only if that fails too, so
// that no input of a client can make it seem to be down.
//
// By default, the service is asked for all rules of a client at once, and returns a list as in
// package auth/acl (acl.ParseJSON), or 204 if there are none. With PerTopic, it is asked about each
// topic. The responses are cached for each client, topic, action, QoS and RETAIN.
//
// To close a shared group, name it in Source.Everybody. With PerTopic, ${topic} is then the whole
// filter, such as "$share/workers/jobs/#", and only the result allow lets the client join.
//
// # Connected clients
//
// The service can also be asked whether connected clients may stay:
//
//	a, err := http.New(http.Config{
//		AuthURL:   "https://users.example.com/mqtt/auth",
//		ReviewURL: "https://users.example.com/mqtt/review",
//	})
//
// About once a minute, and after each call of Invalidate, the service then gets a request for each
// connected client, and at most Source.Questions requests at the same time. A request has the
// fields of a login request without those that contain ${password}, because passwords are not
// stored.
//
// The response has the format of a response to a login, and replaces it: if it has no attributes
// or rules, the client does not have them any more. Clients that the service refuses are
// disconnected with Not authorized (0x87). While the service fails, all clients stay connected.
//
// Without ReviewURL, ExistsURL is asked instead. Without both, a client stays connected when its
// user is removed. To disconnect it, use Broker.Revoke, or let the service set expires. Changed
// rules from ACLURL take effect in all cases.
//
// # Deleted users
//
// A session belongs to its user until that user is deleted; see shoal.UserChecker. When another
// user has its ClientID, ExistsURL gets a request with the field name (user with Config.Comqtt).
// The status 410, or 200 with the body 0, means that there is no such user, and ends the session.
// After any other response, also 404, the session stays and the client is refused.
//
// # Services for comqtt
//
// With Config.Comqtt, requests and responses have the format of comqtt: the fields are user and
// password, or only user. A login is allowed if the body is 1. Rules are an object with filters
// and access numbers.
package http
