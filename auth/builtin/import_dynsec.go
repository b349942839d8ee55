package builtin

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// This file imports the file of mosquitto's plugin for dynamic security. There, the first ACL that
// matches decides: those of a client's roles, then those of the roles of its groups, then the
// default. A client gets a message if one kind of ACL lets it subscribe, and another lets it
// receive. Rules that say both depend on all roles of a client, so each combination of roles and
// groups that a client has becomes one group here.

// dynsecFile is a dynamic-security.json. As in mosquitto, other keys are ignored.
type dynsecFile struct {
	DefaultACLAccess struct{ PublishClientSend, PublishClientReceive, Subscribe bool }
	Clients          []*dynsecClient
	Groups           []*dynsecGroup
	Roles            []*dynsecRole
	AnonymousGroup   string
}

type dynsecClient struct {
	UserName, ClientID string
	Password, Salt     string
	Iterations         int
	EncodedPassword    string `json:"encoded_password"` // from mosquitto 2.1 on
	Disabled           bool
	Roles              []dynsecLink
}

type dynsecGroup struct {
	GroupName      string
	Roles, Clients []dynsecLink
}

type dynsecRole struct {
	RoleName          string
	AllowWildcardSubs *bool // from mosquitto 2.1 on; true by default
	ACLs              []dynsecACL
}

type dynsecACL struct {
	ACLType, Topic string
	Priority       int
	Allow          bool
}

// dynsecLink gives a client or a group a role, or a group a client.
type dynsecLink struct {
	RoleName, UserName string
	Priority           *int

	group *dynsecGroup // that the client is in
}

func (l dynsecLink) name() string {
	if l.group != nil {
		return l.group.GroupName
	}
	return l.RoleName
}

// sortLinks sorts as mosquitto does: by priority, which is -1 by default, and then by name.
func sortLinks(links []dynsecLink) {
	priority := func(l dynsecLink) int {
		if l.Priority == nil {
			return -1
		}
		return *l.Priority
	}
	slices.SortStableFunc(links, func(a, b dynsecLink) int {
		return cmp.Or(cmp.Compare(priority(b), priority(a)), strings.Compare(a.name(), b.name()))
	})
}

// roleRules has the ACLs of one or more roles by their kind, in the order in which they apply.
type roleRules struct {
	send, subscribe, receive []acl.Rule
	allowsWildcards          bool // an ACL allows a filter with wildcards
	refusesWildcards         bool // the role has allowwildcardsubs false
}

// dynsecImport has the state of the import of one file.
type dynsecImport struct {
	*plan
	dynsecFile
	roles      map[string]roleRules
	groupNames map[string]string // by the combination of roles and groups; "" if it has no rules
}

func (p *plan) readDynamicSecurity(data []byte) {
	d := &dynsecImport{
		plan: p, roles: make(map[string]roleRules), groupNames: make(map[string]string),
	}
	if !p.decodeJSON(data, &d.dynsecFile) {
		return
	}
	if slices.Contains(d.Clients, nil) || slices.Contains(d.Groups, nil) ||
		slices.Contains(d.Roles, nil) {
		p.wrong(0, "a client, a group or a role is null; remove it")
		return
	}
	p.filtersOnDelivery = true
	for _, role := range d.Roles {
		d.readRole(role)
	}
	var anonymous []dynsecLink
	groupsOf := make(map[string][]dynsecLink)
	for _, g := range d.Groups {
		sortLinks(g.Roles)
		for _, member := range g.Clients {
			member.group = g
			groupsOf[member.UserName] = append(groupsOf[member.UserName], member)
		}
		if g.GroupName == d.AnonymousGroup {
			anonymous = []dynsecLink{{group: g}}
		}
	}
	for _, c := range d.Clients {
		sortLinks(c.Roles)
		sortLinks(groupsOf[c.UserName])
		d.addClient(c, slices.Concat(c.Roles, groupsOf[c.UserName]))
	}
	var anonymousRules []acl.Rule
	if anonymous != nil || p.isFirst {
		anonymousRules = d.rulesOf(anonymous)
	}
	if d.refusesWildcards(d.AnonymousGroup, anonymous) {
		d.wrong(0, "a role of the anonymous group has allowwildcardsubs false, which anonymous clients "+
			"cannot have here; give these clients a user, or list their topics in the role")
	}
	if anonymous != nil {
		p.note("the anonymous group has become the rules of anonymous clients, which can connect " +
			"only if the policy accepts them")
	}
	p.addForeignPolicy(nil, anonymousRules)
}

func (d *dynsecImport) readRole(role *dynsecRole) {
	slices.SortStableFunc(role.ACLs, func(a, b dynsecACL) int {
		return cmp.Compare(b.Priority, a.Priority)
	})
	rules := roleRules{refusesWildcards: role.AllowWildcardSubs != nil && !*role.AllowWildcardSubs}
	var literal []acl.Rule
	for _, a := range role.ACLs {
		r := acl.Rule{Actions: acl.Subscribe, Filter: d.filterOf(role, a.Topic)}
		if a.Allow {
			r.Effect = acl.Allow
		}
		kind := strings.ToLower(a.ACLType)
		if strings.HasPrefix(kind, "subscribe") && strings.HasPrefix(a.Topic, "$share/") &&
			!d.unshare(role, &r) {
			continue
		}
		switch {
		case strings.HasPrefix(a.Topic, "$CONTROL/"):
			d.noteOfFile("the ACLs for $CONTROL were left out; shoalctl and the dashboard manage users")
		case kind == "publishclientsend":
			r.Actions = acl.Publish
			rules.send = append(rules.send, r)
		case kind == "publishclientreceive":
			rules.receive = append(rules.receive, r)
		case kind == "subscribepattern":
			rules.subscribe = append(rules.subscribe, r)
		case kind == "subscribeliteral" && !a.Allow && a.Topic == "#":
			d.noteOfFile("the role %.100q no longer refuses the subscription #, which gets only "+
				"what other ACLs allow", role.RoleName)
		case kind == "subscribeliteral":
			if strings.ContainsAny(a.Topic, "+#") {
				d.noteOfFile("the subscribeLiteral %.100q of the role %.100q applies to narrower "+
					"filters too", a.Topic, role.RoleName)
			}
			literal = append(literal, r)
		case kind != "unsubscribeliteral" && kind != "unsubscribepattern":
			d.wrong(0, "the role %.100q: the acltype %.100q is unknown", role.RoleName, a.ACLType)
		case !a.Allow:
			d.noteOfFile("the role %.100q no longer keeps clients from unsubscribing", role.RoleName)
		}
		d.warnOfTypos(0, []acl.Rule{r})
	}
	rules.subscribe = append(literal, rules.subscribe...)
	rules.allowsWildcards = slices.ContainsFunc(rules.subscribe, func(r acl.Rule) bool {
		return r.Effect == acl.Allow && strings.ContainsAny(r.Filter, "+#")
	})
	d.roles[role.RoleName] = rules
}

// unshare converts the rule for a shared subscription, and returns false if it is to be left out.
// mosquitto judges the whole filter. A rule here can name one group, and then closes it for all.
func (d *dynsecImport) unshare(role *dynsecRole, r *acl.Rule) bool {
	group, filter, _ := strings.Cut(strings.TrimPrefix(r.Filter, "$share/"), "/")
	if group == "#" {
		filter = "#"
	}
	if filter == "" { // it matches no valid subscription
		d.noteOfFile("%.100q in the role %.100q has no filter, and was left out", r.Filter, role.RoleName)
		return false
	}
	if !strings.ContainsAny(group, "+#%") {
		d.noteOfFile("%.100q in the role %.100q closes that group: a client may join it only with a "+
			"rule that names it", r.Filter, role.RoleName)
		return true
	}
	if r.Effect == acl.Deny {
		d.wrong(0, "the role %.100q refuses %.100q, and no rule here can refuse all shared groups; "+
			"write the name of each group instead", role.RoleName, r.Filter)
		return false
	}
	d.noteOfFile("%.100q in the role %.100q has become %.100q: every client that may subscribe to "+
		"that may also join the group, which mosquitto refuses, and this role may subscribe without it",
		r.Filter, role.RoleName, filter)
	r.Filter = filter
	return true
}

// filterOf converts the topic of an ACL, in which only a whole level can be a placeholder.
func (d *dynsecImport) filterOf(role *dynsecRole, topic string) string {
	levels := strings.Split(topic, "/")
	for i, level := range levels {
		if level == "%u" || level == "%c" {
			d.noteOfFile("%%u and %%c in the role %.100q are placeholders, as from mosquitto 2.1 on",
				role.RoleName)
		} else {
			levels[i] = strings.ReplaceAll(level, "%", "%%")
		}
	}
	return strings.Join(levels, "/")
}

func (d *dynsecImport) addClient(c *dynsecClient, links []dynsecLink) {
	hash := c.EncodedPassword
	if hash == "" && c.Password != "" {
		hash = fmt.Sprintf("$7$%d$%s$%s", c.Iterations, c.Salt, c.Password)
	}
	if hash == "" {
		d.noteOfFile("the client %.100q has no password and cannot log in, so it was left out",
			c.UserName)
		return
	}
	if _, err := password.Parse(hash); err != nil {
		d.wrong(0, "the client %.100q: %v", c.UserName, err)
		return
	}
	var groups []string
	if name := d.groupOf(links); name != "" {
		groups = []string{name}
	}
	var allowsWildcards string // by default
	if d.refusesWildcards(c.UserName, links) {
		allowsWildcards = "false"
	}
	d.add(userPrefix+c.UserName, 0, func(r *record) {
		r.setAttribute(userlimits.WildcardsAttribute, allowsWildcards)
		r.hash = hash
		r.disabled = c.Disabled
		r.groups = groups
		r.setAttribute(clientIDAttribute, c.ClientID)
	})
}

// rolesOf yields the ACLs of a client's roles and groups, in the order in which they apply.
func (d *dynsecImport) rolesOf(links []dynsecLink) iter.Seq[roleRules] {
	return func(yield func(roleRules) bool) {
		for _, l := range links {
			roles := []dynsecLink{l}
			if l.group != nil {
				roles = l.group.Roles
			}
			for _, role := range roles {
				if !yield(d.roles[role.RoleName]) { // mosquitto ignores a role that does not exist
					return
				}
			}
		}
	}
}

// refusesWildcards reports whether a client needs the attribute that forbids wildcards. In
// mosquitto, a role with allowwildcardsubs false refuses those that no earlier role has allowed.
func (d *dynsecImport) refusesWildcards(name string, links []dynsecLink) bool {
	var isRefusing, allowsBefore, allowsAfter bool
	for role := range d.rolesOf(links) {
		if !d.mayCompare(1, 1) {
			return false
		}
		isRefusing = isRefusing || role.refusesWildcards
		allowsBefore = allowsBefore || role.allowsWildcards && !isRefusing
		allowsAfter = allowsAfter || role.allowsWildcards && isRefusing
	}
	isNeeded := isRefusing && (allowsAfter || d.DefaultACLAccess.Subscribe)
	if isNeeded && allowsBefore {
		d.wrong(0, "the roles of %.100q allow only some wildcards, and here a user may use all or "+
			"none; give all its roles the same allowwildcardsubs", name)
	}
	return isNeeded
}

// groupOf returns the name of the group for a combination of roles and groups, and adds the group
// if it is new. It returns "" if there are no rules.
func (d *dynsecImport) groupOf(links []dynsecLink) string {
	var key strings.Builder
	var names []string
	for _, l := range links {
		fmt.Fprintf(&key, "%t%q", l.group != nil, l.name())
		names = append(names, l.name())
	}
	if name, known := d.groupNames[key.String()]; known {
		return name
	}
	rules := d.rulesOf(links)
	name := ""
	if len(rules) > 0 {
		name = strings.NewReplacer(",", " ", ";", " ").Replace(strings.Join(names, "+"))
		name = cmp.Or(strings.TrimSpace(fmt.Sprintf("%.60s", name)), "default")
		for d.byKey[groupPrefix+name] != nil {
			name += fmt.Sprint("-", len(d.groupNames))
		}
		d.add(groupPrefix+name, 0, func(r *record) { r.rules = rules })
	}
	d.groupNames[key.String()] = name
	return name
}

// rulesOf returns the rules of a client with the given roles and groups.
func (d *dynsecImport) rulesOf(links []dynsecLink) []acl.Rule {
	var all roleRules
	for r := range d.rolesOf(links) {
		if !d.mayKeep(1 + len(r.send) + len(r.subscribe) + len(r.receive)) {
			return nil
		}
		all.send = append(all.send, r.send...)
		all.subscribe = append(all.subscribe, r.subscribe...)
		all.receive = append(all.receive, r.receive...)
	}
	if d.DefaultACLAccess.PublishClientSend {
		all.send = append(all.send, acl.Rule{Effect: acl.Allow, Actions: acl.Publish, Filter: "#"})
	}
	if d.DefaultACLAccess.Subscribe {
		all.subscribe = append(all.subscribe,
			acl.Rule{Effect: acl.Allow, Actions: acl.Subscribe, Filter: "#"},
			acl.Rule{Effect: acl.Allow, Actions: acl.Subscribe, Filter: "$SYS/#"})
	}
	return d.firstMatch(append(all.send, d.readable(all)...))
}

// mayKeep counts n rules, and returns false if the groups have too many.
func (d *dynsecImport) mayKeep(n int) bool {
	const cost = maxComparisons / (2 * maxImported) // so that there are two million at most
	return d.mayCompare(n, cost)
}

// readable returns the rules for the topics that a client may both subscribe to and receive.
func (d *dynsecImport) readable(all roleRules) (rules []acl.Rule) {
	if !d.mayCompare(len(all.receive), len(all.subscribe)) {
		return nil
	}
	seen := make(map[string]bool)
	add := func(r acl.Rule) {
		if !seen[r.Filter] && d.mayKeep(1) {
			seen[r.Filter] = true
			rules = append(rules, r)
		}
	}
	index := indexOf(all.subscribe)
	for _, received := range all.receive {
		if received.Effect == acl.Deny {
			add(received)
			continue
		}
		for at := range index.For(searchable(received.Filter)) {
			r := all.subscribe[at]
			whole := r.Filter
			_, r.Filter = access.SplitGroup(whole)
			share := strings.TrimSuffix(whole, r.Filter)
			if both := intersection(r, received.Filter); both != "" {
				r.Filter = share + both
				add(r)
			}
		}
	}
	if d.DefaultACLAccess.PublishClientReceive {
		for _, r := range all.subscribe {
			add(r)
		}
	}
	return rules
}

// intersection returns the filter for the topics that both a rule and another filter match, or ""
// if there are none. Where that depends on a placeholder, the result allows less or denies more.
func intersection(r acl.Rule, filter string) string {
	isWildcard := func(level string) bool { return level == "+" || level == "#" }
	a, b := strings.Split(r.Filter, "/"), strings.Split(filter, "/")
	if strings.HasPrefix(a[0], "$") && isWildcard(b[0]) ||
		strings.HasPrefix(b[0], "$") && isWildcard(a[0]) {
		return "" // [MQTT-4.7.2-1]
	}
	var levels []string
	for i := 0; i < len(a) || i < len(b); i++ {
		switch {
		case i < len(a) && a[i] == "#":
			return strings.Join(append(levels, b[i:]...), "/")
		case i < len(b) && b[i] == "#":
			return strings.Join(append(levels, a[i:]...), "/")
		case i == len(a) || i == len(b):
			return ""
		case a[i] == "+":
			levels = append(levels, b[i])
		case b[i] == "+", a[i] == b[i], r.Effect == acl.Deny && strings.Contains(a[i]+b[i], "%"):
			levels = append(levels, a[i])
		default:
			return ""
		}
	}
	return strings.Join(levels, "/")
}
