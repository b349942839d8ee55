package mosquittoconf

import (
	"cmp"
	"reflect"
	"slices"
	"strconv"
)

// anonymous is the source that the server has built in.
const anonymous = "anonymous"

// securityOf returns a section with the users and rules of a listener. The listener's own lines
// follow those of the broker, so listener_allow_anonymous overrides allow_anonymous.
func (c *converter) securityOf(listener *section) *section {
	return &section{lines: slices.Concat(c.plugins.global.lines, c.broker.lines, listener.lines,
		c.usedPlugins(listener))}
}

// sourceOf returns the name of the source for a listener. isLocal is set for the one that mosquitto
// opens on loopback if there is no other.
func (c *converter) sourceOf(listener *section, tls *listenerTLS, isLocal bool) string {
	security := c.securityOf(listener)
	if !c.flag(security, "allow_zero_length_clientid", true) {
		c.refuse(security.peek("allow_zero_length_clientid"), "Shoal gives a ClientID to a client "+
			"without one, if its user is accepted; remove the line if that is acceptable")
	}
	s := source{ACLFile: c.file(security, "acl_file")}
	allowAnonymous := c.flag(security, "allow_anonymous", isLocal)
	passwords := c.file(security, "password_file")
	switch from, l := c.userFrom(listener); {
	case l != nil && tls.CACert == "":
		c.refuse(l, "it needs require_certificate true, certfile, keyfile and cafile; add them")
	case l != nil && hasDynamicSecurity(security):
		c.refuse(l, "the rules of built-in users are only for clients with a password; give this "+
			"listener an acl_file instead of the plugin")
	case l != nil:
		s.Type = "certificate"
		s.UserFrom = from
		return c.addSource("certificates", s)
	case hasDynamicSecurity(security):
		return c.builtinSource(security, allowAnonymous)
	case security.peek("password_file") != nil:
		s.Type = "mosquitto"
		s.PasswordFile = passwords
		s.AllowAnonymous = allowAnonymous
		return c.addSource("users", s)
	case allowAnonymous && s.ACLFile != "":
		s.Type = anonymous
		s.TrustUserNames = true
		c.note(security.peek("acl_file"), "without a password_file, a client gets the permissions of "+
			"any user whose name it sends, as in mosquitto; trust-user-names: false ends that")
		return c.addSource("guests", s)
	case !allowAnonymous && security.peek("auth_plugin") == nil: // a plugin is refused by itself
		at := cmp.Or(listener.head, security.peek("allow_anonymous"))
		if at == nil && len(listener.lines) > 0 {
			at = listener.lines[0]
		}
		c.refuse(at, "mosquitto 2.0 lets nobody in on this listener; give it a password_file, or "+
			"allow_anonymous true, which was the default before 2.0")
	}
	return anonymous
}

// userFrom returns the part of a certificate that is the user, and the line that says so, or nil.
func (c *converter) userFrom(listener *section) (string, *line) {
	const identity, subject = "use_identity_as_username", "use_subject_as_username"
	byName, bySubject := c.flag(listener, identity, false), c.flag(listener, subject, false)
	switch {
	case byName:
		return "common-name", listener.peek(identity)
	case bySubject:
		c.note(listener.peek(subject), "Shoal writes a subject as CN=a,OU=b,O=c,L=d,ST=e,C=f; "+
			"adapt the rules if your certificates have other fields, or another order")
		return "subject", listener.peek(subject)
	}
	return "", nil
}

// addSource returns the name of a source. Listeners with the same users and rules get the same
// one, and so share their sessions.
func (c *converter) addSource(kind string, s source) string {
	if c.settings.Sources == nil {
		c.settings.Sources = make(map[string]source)
	}
	for n, name := 2, kind; ; n, name = n+1, kind+"-"+strconv.Itoa(n) {
		if other, exists := c.settings.Sources[name]; !exists || reflect.DeepEqual(other, s) {
			c.settings.Sources[name] = s
			return name
		}
	}
}

// finishSources does what depends on the sources of all listeners.
func (c *converter) finishSources() {
	used := make(map[string]bool)
	var hasRules, hasPasswords bool
	for _, l := range c.settings.Listeners {
		s := c.settings.Sources[l.Sources[0]]
		used[l.Sources[0]] = true
		hasRules = hasRules || s.ACLFile != "" || s.FirstUsers != nil
		hasPasswords = hasPasswords || s.PasswordFile != ""
		c.OneSource = len(used) == 1 &&
			(s.UserFrom != "" || s.PasswordFile != "" && !s.AllowAnonymous ||
				s.FirstUsers != nil && c.Files[anonymousName] == nil)
	}
	if len(used) > 1 {
		c.note(nil, "the listeners have different sources of users, and a session belongs to a user "+
			"of one source; a client that changes between them needs a ClientID for each")
	}
	if l := c.broker.peek("password_file"); l != nil && !hasPasswords {
		c.note(l, "it is not used, as in mosquitto: all listeners take the user from a certificate")
	}
	if c.flag(&c.broker, "check_retain_source", true) && hasRules {
		c.settings.set("customs.check-retain-source", true)
	}
}
