package mosquittoconf

import (
	"cmp"
	"math"
	"net"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/topics"
)

func (c *converter) convertBridge(s *section) {
	b := &bridge{
		Type: "mqtt", ClientID: s.take("remote_clientid").text(),
		UserName: s.take("remote_username").text(), Password: s.take("remote_password").text(),
		CleanStart: c.flag(s, "cleansession", false), KeepAlive: "60s",
	}
	if b.ClientID == "" {
		b.ClientID = c.Host + "." + s.head.word()
		c.note(s.head, "its ClientID is %q; set remote_clientid if mosquitto ran under another "+
			"host name", b.ClientID)
	}
	if b.UserName == "" && b.Password != "" {
		c.note(s.peek("remote_password"), "it is not sent without remote_username, as in mosquitto")
		b.Password = ""
	}
	if seconds, l := c.number(s, "keepalive_interval", 0, math.MaxUint16); l != nil {
		b.KeepAlive = strconv.FormatInt(max(seconds, 5), 10) + "s"
	}
	if seconds, l := c.number(s, "bridge_session_expiry_interval", 0, math.MaxUint32); seconds > 0 {
		b.SessionExpiry = strconv.FormatInt(seconds, 10) + "s"
	} else if l != nil {
		c.note(l, "the other broker keeps the session for seven days; set clean-start for none")
	}
	if start, l := c.choice(s, "start_type", "automatic", "lazy", "once"); start != "automatic" {
		c.note(l, alwaysOn)
	}
	if !c.flag(s, "bridge_outgoing_retain", true) {
		c.refuse(s.peek("bridge_outgoing_retain"), "the bridge keeps the retain flag; remove the "+
			"line if the other broker may retain the messages")
	}
	c.bridgeVersion(s, b)
	c.bridgeAddresses(s, b, c.bridgeTLS(s, b))
	c.bridgeState(s, b)
	c.bridgeTopics(s, b)
	if len(b.Addresses) == 0 || len(b.Topics) == 0 {
		c.refuse(s.head, "it needs the lines address and topic behind it, in the same file")
	}
	c.Bridges[cmp.Or(s.take("local_clientid").text(), "local."+b.ClientID)] = c.addBridge(s, b)
}

var notInName = regexp.MustCompile(`[^\w-]+`)

// addBridge adds a bridge, and returns its name, which is as near to mosquitto's as possible.
func (c *converter) addBridge(s *section, b *bridge) string {
	if c.settings.Bridges == nil {
		c.settings.Bridges = make(map[string]*bridge)
	}
	name := notInName.ReplaceAllString(s.head.word(), "-")
	name = name[:min(len(name), 56)]
	if c.settings.Bridges[name] != nil {
		name += "-" + strconv.Itoa(len(c.settings.Bridges)+1)
	}
	if c.settings.Bridges[name] != nil {
		c.refuse(s.head, "another bridge has this name; change one of them")
	}
	c.settings.Bridges[name] = b
	return name
}

func (c *converter) bridgeVersion(s *section, b *bridge) {
	b.Version = "3.1.1"
	b.TryPrivate = c.flag(s, "try_private", true)
	switch v, l := c.choice(s, "bridge_protocol_version", "mqttv311", "mqttv50", "mqttv31"); v {
	case "mqttv50":
		b.Version = "5"
		b.TryPrivate = false
	case "mqttv31":
		c.note(l, "the bridge uses MQTT 3.1.1; check that the other broker accepts it")
	}
	if b.TryPrivate && s.peek("try_private") == nil {
		c.note(s.head, "try-private is on, as in mosquitto; if the other broker refuses it, "+
			"remove that key, or set version to 5")
	}
}

func (c *converter) bridgeAddresses(s *section, b *bridge, secure bool) {
	scheme := "mqtt://"
	if secure {
		scheme = "mqtts://"
	}
	for _, l := range s.all("address") {
		for _, address := range l.words() {
			host, port := address, "1883" // also with TLS
			if i := strings.LastIndexByte(address, ':'); i >= 0 {
				host, port = strings.Trim(address[:i], "[]"), address[i+1:]
			}
			if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 || host == "" ||
				strings.ContainsAny(host, "/@?#") {
				c.refuse(l, "write each address as host or host:port")
			}
			b.Addresses = append(b.Addresses, scheme+net.JoinHostPort(host, port))
		}
	}
}

// systemAuthorities are the directories in which systems have their certificate authorities.
var systemAuthorities = []string{"/etc/ssl/certs", "/etc/pki/tls/certs"}

// bridgeTLS reports whether the bridge has TLS.
func (c *converter) bridgeTLS(s *section, b *bridge) bool {
	if c.flag(s, "bridge_require_ocsp", false) {
		c.refuse(s.peek("bridge_require_ocsp"), "the bridge does not check OCSP; remove the line "+
			"if a valid certificate is enough")
	}
	insecure := c.flag(s, "bridge_insecure", false)
	version, versionLine := c.choice(s, "bridge_tls_version", "tlsv1.2", "tlsv1.3", "tlsv1.1")
	ofSystem := c.flag(s, "bridge_tls_use_os_certs", false)
	if s.peek("bridge_cafile") == nil && s.peek("bridge_capath") == nil && !ofSystem {
		for _, name := range []string{"bridge_certfile", "bridge_keyfile", "bridge_alpn"} {
			if l := s.take(name); l != nil {
				c.refuse(l, "the bridge has no TLS without bridge_cafile or bridge_capath; add one")
			}
		}
		return false
	}
	if s.peek("bridge_cafile") == nil &&
		slices.Contains(systemAuthorities, path.Clean(s.peek("bridge_capath").text())) {
		s.take("bridge_capath") // the default
	} else {
		b.CA = c.authorities(s, "bridge_cafile", "bridge_capath")
	}
	if ofSystem && b.CA != "" {
		c.note(s.peek("bridge_tls_use_os_certs"), "the bridge trusts only tls-ca; remove that key "+
			"to trust the authorities of the system instead")
	}
	b.Cert, b.Key = c.file(s, "bridge_certfile"), c.file(s, "bridge_keyfile")
	b.CommonName = true // mosquitto accepts such a certificate
	b.ALPN = s.take("bridge_alpn").text()
	if insecure {
		c.note(s.peek("bridge_insecure"), "the bridge always checks the name in the certificate; "+
			"set tls-server-name if it differs from the address")
	}
	if version != "tlsv1.2" {
		c.note(versionLine, "the bridge uses TLS 1.3 if the other broker has it, and otherwise 1.2")
	}
	return true
}

func (c *converter) bridgeState(s *section, b *bridge) {
	topic := cmp.Or(s.take("notification_topic").text(),
		"$SYS/broker/connection/"+b.ClientID+"/state")
	localOnly := c.flag(s, "notifications_local_only", false)
	if !c.flag(s, "notifications", true) {
		return
	}
	if !localOnly {
		b.StateTopic = topic
	}
	if topic[0] != '$' {
		b.LocalStateTopic = topic
		return
	}
	c.note(s.head, "this broker has no %q; if a client reads it, set local-state-topic to a "+
		"topic without $", topic)
}

func (c *converter) bridgeTopics(s *section, b *bridge) {
	var lines []bridgeTopic
	written := s.all("topic")
	for _, l := range written {
		lines = append(lines, c.bridgeTopic(l))
	}
	if b.Version != "5" && !b.TryPrivate {
		c.noteEchoes(written, lines)
	}
	var changed bool
	b.Topics, changed = resolveOverlaps(lines)
	if changed {
		c.note(s.head, "its topic lines overlap, and in Shoal the first entry that matches applies; "+
			"so the entries differ from the lines, and give each message the topic that mosquitto "+
			"gives it, and the highest QoS of its lines")
	}
}

// noteEchoes notes the lines whose messages the other broker sends back. It refuses them if they
// could circulate between this bridge and an earlier one.
func (c *converter) noteEchoes(written []*line, lines []bridgeTopic) {
	entries := make([]config.BridgeTopic, len(lines))
	for i, t := range lines {
		entries[i] = config.BridgeTopic{
			Filter: t.Filter, Direction: t.Direction, QoS: t.QoS,
			LocalPrefix: t.LocalPrefix, RemotePrefix: t.RemotePrefix,
		}
	}
	circulates := slices.ContainsFunc(c.echoing, func(earlier []config.BridgeTopic) bool {
		return config.EchoesAgain(entries, earlier) || config.EchoesAgain(earlier, entries)
	})
	c.echoing = append(c.echoing, entries)
	for i, t := range entries {
		switch {
		case !t.ReturnsBy(entries...):
		case circulates:
			c.refuse(written[i], "with try_private false, this bridge and an earlier one both get "+
				"their messages back, and could pass them to each other forever; set try_private "+
				"true or bridge_protocol_version mqttv50, or use different local prefixes")
		default:
			c.note(written[i], "with try_private false, the other broker sends these messages back "+
				"once, as with mosquitto, so subscribers here get them twice; to prevent that, set "+
				"version to 5, or try-private if that broker is a mosquitto or a Shoal")
		}
	}
}

// bridgeTopic converts: topic PATTERN [DIRECTION [QOS [LOCAL-PREFIX [REMOTE-PREFIX]]]].
func (c *converter) bridgeTopic(l *line) bridgeTopic {
	words := []string{"", "out", "0", "", ""}
	for i, w := range strings.Fields(l.value) {
		if i == len(words) || i > 0 && w[0] == '#' {
			break
		}
		words[i] = w
		if w == `""` {
			words[i] = ""
		}
	}
	t := bridgeTopic{
		Filter: words[0], Direction: strings.ToLower(words[1]),
		QoS: slices.Index([]string{"0", "1", "2"}, words[2]), LocalPrefix: words[3],
		RemotePrefix: words[4],
	}
	local := t.LocalPrefix + t.Filter
	switch {
	case !slices.Contains([]string{"out", "in", "both"}, t.Direction) || t.QoS < 0:
		c.refuse(l, "write a pattern, then out, in or both, then 0, 1 or 2, and then the prefixes")
	case topics.ValidateFilter(local) != nil,
		topics.ValidateFilter(t.RemotePrefix+t.Filter) != nil:
		c.refuse(l, "each prefix and the pattern must make a valid topic filter together")
	case local[0] == '$' && (t.Direction != "out" || !strings.HasPrefix(local, "$SYS/")):
		c.refuse(l, "clients and bridges of Shoal cannot publish to a topic with $; give it a local "+
			"prefix such as cloud/, and let the clients use that")
	}
	return t
}
