// Package acl evaluates access control lists (ACLs): rules that decide what a
// client may publish and subscribe to.
//
//	list, err := acl.Compile(acl.DenyWins, []acl.Rule{{Effect: acl.Allow, Filter: "home/%u/#"}})
//	…
//	access := list.For(acl.Client{UserName: "ann"})
//	allowed := access.Decide(request) == acl.Allowed // request is a *shoal.AccessRequest
//
// A [Rule] allows or denies publishing, subscribing or both for the topics that match a filter.
// It can be restricted to some QoS, and to messages with or without RETAIN. [Compile] checks a
// list of rules, [List.For] applies it to a client, and [Access.Decide] decides about a
// request. Filters match topics as in subscriptions: "a/b" does not match "a/b/c", and "#" does
// not match "$SYS/a".
//
// # Subscriptions
//
// A rule allows a subscription only if its filter covers that of the subscription completely.
// It denies a subscription if both filters have any topic in common. For example, if "secret/#"
// is denied and "#" is allowed, a client cannot subscribe to "#", because it would receive
// secret messages. For a shared subscription, the filter after the ShareName counts.
//
// Alternatively, an Authorizer can accept every subscription, and let the broker deliver only what
// the rules allow: see [Access.Readable], and Config.FilterOnDelivery of package auth/source.
//
// # Shared groups
//
// A rule with the filter "$share/workers/jobs/#" names the shared group "workers". It applies only
// to subscriptions in that group, for which it works like a rule for "jobs/#". Once a rule names a
// group, the group is closed: a client may join it only if a rule that names it allows the
// subscription. Other rules can still deny it. The name of the group has no wildcards and no
// placeholders.
//
// A rule that denies "$share/workers", without a filter, only closes the group. Unlike one that
// denies "$share/workers/#", it does not win over a rule that allows joining.
//
// An Access knows only the rules of its own List. The packages below auth also close a group for
// the clients whose rules do not name it.
//
// A rule of a user closes the group in the user's own tenant. Common rules, those of a user group
// and an acl_file close it in all tenants. With several sources of users, it is closed for the
// clients of all of them, and a client needs its rule in its own source. That also holds with
// filtering on delivery, and an Authorizer of your own cannot open the group.
//
// # Mistyped filters
//
// Rules are checked for "*", for "${username}" and for lists such as "a/#, b/#". Rules that deny
// are also checked for spaces, braces, backslashes and empty levels. shoalctl, the dashboard, the
// HTTP API and an import from CSV refuse such a rule unless its filter is in double quotes. Files
// of users and other imports give a warning. Rules from a database, an HTTP service or a token are
// not checked.
//
// # Order
//
// The [Order] says in which order the rules are examined. The first one that applies decides.
//
//   - DenyWins, the default: rules that deny come before rules that allow.
//   - AsWritten: the rules are examined in the order of the list.
//   - LongestWins: rules with longer filters come first, as in comqtt. If filters have the same
//     length, rules that deny come first.
//
// If no rule applies, Decide returns [NoMatch]. Callers should then refuse the request.
//
// # Placeholders
//
// In a filter, %u is replaced by the name of the principal, %c by the ClientID, and %{name} by
// an attribute of the client, such as a claim of its token. %% is a percent sign.
//
// A value is never inserted if it could change the meaning of the filter: if it is empty, contains
// '/', '+' or '#', or would make the filter start with '$'. A rule that allows then allows nothing.
// A rule that denies then denies everything that it could deny with any value: "a/%c/b" denies
// "a/#".
//
// Clients choose their own ClientID unless the authenticator checks it. Rules with %c therefore
// separate the topics of clients, but do not protect users from each other.
package acl
