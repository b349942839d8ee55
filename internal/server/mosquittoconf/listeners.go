package mosquittoconf

import (
	"cmp"
	"math"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
)

// startsDefaultListener returns the first line for which mosquitto opens its default listener.
func (c *converter) startsDefaultListener() *line {
	for _, l := range c.implicit.lines {
		switch l.name + " " + l.word() {
		case "protocol mqtt", "max_connections -1", "max_qos 2", "require_certificate false",
			"use_identity_as_username false", "use_subject_as_username false",
			"use_username_as_clientid false", "allow_zero_length_clientid true":
			l.taken = true // these are the defaults
			continue
		}
		switch l.name {
		case "acl_file", "allow_anonymous", "auto_id_prefix", "http_dir", "max_topic_alias",
			"tls_version":
		default:
			return l
		}
	}
	return nil
}

func (c *converter) convertListeners() {
	all, implicit := c.listeners, &c.implicit
	isNamed := implicit.isOpened()
	cause := c.startsDefaultListener()
	isLocal := cause == nil && len(all) == 0
	if cause != nil || isLocal {
		all = append([]*section{implicit}, all...)
	}
	if isLocal {
		c.note(nil, "%s has no listener, so only clients on this machine can connect", c.path)
	}
	if cause != nil && !isNamed {
		const text = "it is before any listener of its file, so mosquitto also opens port 1883 " +
			"for it; move it behind the line listener if you do not want that"
		c.notes = append(c.notes, remark{cause, text}) // the line is still to be taken
	}
	all = slices.DeleteFunc(all, c.leavesOutHTTP)
	if len(all) == 0 {
		c.refuse(nil, "%s has no listener for MQTT; add one", c.path)
		return
	}
	ports := make(map[int]bool)
	for _, s := range all {
		l := &listener{UserAsClientID: c.flag(s, "use_username_as_clientid", false)}
		connections, _ := c.number(s, "max_connections", math.MinInt32, math.MaxInt32)
		l.Connections = max(connections, 0)
		l.MountPoint = c.mountPoint(s)
		l.TLS = c.listenerTLS(s)
		l.Sources = []string{c.sourceOf(s, &l.TLS, isLocal)}
		var port int
		l.Address, port = c.address(s, l.TLS.ServerCert != "", isLocal)
		l.TrustedProxies = c.proxies(s, port)
		if s != implicit && all[0] == implicit && !isNamed && port == 1883 {
			c.refuse(cause, "it opens the default listener, whose port %s has too; move it behind "+
				"that line", s.head.place)
		}
		ports[port] = true
		c.settings.Listeners = append(c.settings.Listeners, l)
	}
	info := 8080
	for ports[info] {
		info++
	}
	c.settings.set("mqtt.http", "127.0.0.1:"+strconv.Itoa(info))
	c.finishSources()
	c.convertCommon(all)
	c.convertVersions(all)
	c.convertOrigins(all)
}

// leavesOutHTTP reports whether a listener is that of mosquitto's HTTP API, and takes its lines.
func (c *converter) leavesOutHTTP(s *section) bool {
	protocol := s.peek("protocol")
	if protocol.word() != "http_api" {
		return false
	}
	c.note(protocol, "this listener is left out; Shoal's own HTTP API and dashboard are at mqtt.http")
	for _, l := range s.lines {
		l.taken = true
	}
	return true
}

// proxies returns the networks from which a listener expects the PROXY protocol.
func (c *converter) proxies(s *section, port int) []string {
	if c.flag(s, "proxy_protocol_v2_require_tls", false) {
		c.refuse(s.peek("proxy_protocol_v2_require_tls"), "Shoal does not read what a proxy says "+
			"of TLS; let the proxy accept only TLS, and remove the line")
	}
	_, l := c.number(s, "enable_proxy_protocol", 1, 2)
	switch {
	case l == nil:
		return nil
	case port == 0:
		c.refuse(l, "Shoal has no PROXY protocol on a Unix socket; use a port of 127.0.0.1")
	default:
		c.note(l, "every address may send a PROXY header, as in mosquitto; narrow trusted-proxies "+
			"down to your proxies")
	}
	return []string{"0.0.0.0/0", "::/0"}
}

// address returns the URL of a listener, and its port.
func (c *converter) address(s *section, secure, isLocal bool) (address string, port int) {
	var words []string
	l := s.head
	if l != nil {
		words = append(l.words(), "", "")
	} else {
		l = s.take("port")
		words = []string{cmp.Or(l.word(), "1883"), s.take("bind_address").word()}
	}
	host := words[1]
	protocol, _ := c.choice(s, "protocol", "mqtt", "websockets")
	family, _ := c.choice(s, "socket_domain", "", "ipv4", "ipv6")
	port, err := strconv.Atoi(words[0])
	switch {
	case err != nil || port < 0 || port > 65535 || port == 0 && host == "":
		c.refuse(l, "write a port from 1 to 65535, or 0 and the path of a socket")
	case port == 0 && (secure || protocol != "mqtt"):
		c.refuse(l, "Shoal has neither TLS nor WebSocket on a Unix socket; use a port of 127.0.0.1")
	case port == 0:
		return (&url.URL{Scheme: "unix", Path: c.locate(host)}).String(), 0
	case isLocal, host == "localhost" && family != "ipv6":
		host = "127.0.0.1"
	case host == "localhost":
		host = "::1"
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
		family = map[bool]string{true: "ipv4", false: "ipv6"}[ip.Is4()] // Go would open both
	}
	u := url.URL{Scheme: "tcp", Host: net.JoinHostPort(host, strconv.Itoa(port))}
	if secure {
		u.Scheme = "tls"
	}
	if protocol == "websockets" {
		u.Scheme = map[bool]string{true: "wss", false: "ws"}[secure]
		u.Path = "/"
	}
	if family != "" {
		u.RawQuery = "only=" + family
	}
	return u.String(), port
}

func (c *converter) mountPoint(s *section) string {
	l := s.take("mount_point")
	if l != nil && !strings.HasSuffix(l.value, "/") {
		c.refuse(l, "Shoal puts a slash between it and a topic, and mosquitto does not; add the "+
			"slash, and adapt the rules and the other clients to the new topics")
	}
	return l.text()
}

// convertCommon converts the directives of listeners that Shoal has for the whole broker.
func (c *converter) convertCommon(listeners []*section) {
	var qos, aliases []int64
	var prefixes []string
	var lastQoS, lastAliases, lastPrefix *line
	for _, s := range listeners {
		n, l := c.number(s, "max_qos", 0, 2)
		lastQoS = cmp.Or(l, lastQoS)
		if l == nil {
			n = 2
		}
		qos = append(qos, n)
		if n, l := c.number(s, "max_topic_alias", 0, math.MaxUint16); l != nil {
			aliases = append(aliases, n)
			lastAliases = l
		}
		if l := c.securityOf(s).take("auto_id_prefix"); l != nil {
			prefixes = append(prefixes, l.value)
			lastPrefix = l
		}
	}
	if len(slices.Compact(qos)) > 1 {
		c.refuse(lastQoS, oneValue+"; give all the same")
	} else if qos[0] < 2 {
		c.settings.set(capabilities+"maximum-qos", qos[0])
	}
	if lastAliases != nil {
		c.settings.set(capabilities+"topic-alias-maximum", slices.Max(aliases))
		if len(aliases) < len(listeners) || slices.Min(aliases) < slices.Max(aliases) {
			c.note(lastAliases, oneValue+", and takes %d", slices.Max(aliases))
		}
	}
	if lastPrefix != nil {
		c.settings.set("customs.auto-id-prefix", lastPrefix.value)
		if len(prefixes) < len(listeners) || len(slices.Compact(prefixes)) > 1 {
			c.note(lastPrefix, oneValue+", and takes this one")
		}
	}
}
