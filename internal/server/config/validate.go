package config

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/base/redisconn"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/topics"
)

// validate checks all values, and reads the files with secrets.
func (l *Loaded) validate() error {
	v := &validator{l: l, leaves: leaves(&l.Config), origins: l.origins, givenBy: l.GivenBy}
	v.storage()
	v.restore()
	v.oneOf("auth.way", l.Auth.Way, 0, 2)
	v.oneOf("auth.datasource", l.Auth.Datasource, 0, 5)
	v.oneOf("log.output", l.Log.Output, 0, 2)
	v.oneOf("log.env", l.Log.Env, 0, 1)
	v.oneOf("log.zerolog-level", l.Log.ZeroLevel, -1, 7)
	v.oneOf("mqtt.options.capabilities.maximum-qos", l.MQTT.Options.Capabilities.MaximumQoS, 0, 2)
	v.oneOf("mqtt.options.capabilities.minimum-protocol-version",
		l.MQTT.Options.Capabilities.MinimumProtocolVersion, 3, 5)
	v.word("log.format", l.Log.Format, "", "0", "1", "text", "json", "console")
	v.word("shared-strategy", l.SharedStrategy, "", "local-first", "round-robin", "random", "sticky",
		"by-client", "least-loaded")
	v.word("limits.when-full", l.Limits.WhenFull, "", "wait", "wait-always", "drop-newest", "drop-oldest")
	v.word("durability", l.Durability, "", "memory", "quorum", "fsync")
	v.word("cluster.raft-log-level", l.Cluster.RaftLogLevel, "", "debug", "info", "warn", "error")
	if _, err := l.LogLevel(); err != nil {
		v.bad("log.level", "%v", err)
	}
	v.responseInformation()
	v.memory()
	v.notNegative()
	v.flapping()
	v.secrets()
	v.redis()
	v.auth()
	v.access()
	v.comqttBridge()
	v.each("bridges", l.Bridges)
	v.refusingBridges()
	v.circulatingBridges()
	v.messageRules(l.Rules)
	v.within("opentelemetry", &l.OpenTelemetry)
	v.filtersOfBridges()
	v.filtersOfTenants()
	v.listeners()
	v.handshakes()
	v.deviceTopics()
	v.each("streams", l.Streams)
	if l.IsNode {
		v.cluster()
	}
	return joinMistakes(v.errs)
}

// responseInformation checks the template, which clients take for the start of a topic.
func (v *validator) responseInformation() {
	sample := strings.NewReplacer("%%", "x", "%c", "x", "%u", "x").Replace(v.l.ResponseInformation)
	if strings.Contains(sample, "%") {
		v.bad("response-information", "the placeholders are %%c, %%u, and %%%% for a percent sign")
	} else if err := topics.ValidateName(sample); sample != "" && err != nil {
		v.bad("response-information", "it must be a topic: %v", err)
	}
}

func (v *validator) restore() {
	switch l := v.l; {
	case l.Restore == "":
	case l.Cluster.Witness:
		v.bad("restore", "a witness gets its data from the other nodes; set it on one of those")
	case l.Storage == "memory":
		v.bad("restore", "it needs a storage that keeps the data; choose another one than memory")
	case l.IsNode && !l.Cluster.RaftBootstrap && !isStore(l.Restore):
		v.bad("restore", "set it only on the node with raft-bootstrap, and start that one first; "+
			"or start the cluster without it, and use shoalctl restore")
	}
}

// isStore reports whether a path looks like the store of a single broker, and not like a backup.
// Any node may restore a store, since the cluster need not be empty for that.
func isStore(path string) bool {
	info, err := os.Stat(path)
	return filepath.Base(path) == "mqtt.db" || err == nil && info.IsDir()
}

// leastMemory is the smallest memory limit. The process needs about as much without any client.
const leastMemory = 16 << 20

func (v *validator) memory() {
	text := &v.l.Limits.Memory
	if strings.EqualFold(*text, MemoryAuto) {
		*text = MemoryAuto
		return
	}
	switch n, err := textfile.Size(*text); {
	case err != nil:
		v.bad("limits.memory", "%v, or %s", err, MemoryAuto)
	case n > 0 && n < leastMemory:
		v.bad("limits.memory", "with %d bytes all clients would be refused; write at least 16MiB, "+
			"with a unit, as in 512MiB", n)
	}
}

// notNegative checks the limits and the sizes of the log.
func (v *validator) notNegative() {
	for _, leaf := range leaves(&v.l.Config) {
		isLimit := strings.HasPrefix(leaf.path, "limits.") || strings.HasPrefix(leaf.path, "tenants.")
		if (isLimit || strings.HasPrefix(leaf.path, "log.max")) &&
			leaf.value.CanInt() && leaf.value.Int() < 0 {
			v.bad(leaf.path, "it must not be negative; write 0 or remove it to get the default")
		}
	}
}

func (v *validator) secrets() {
	o := &v.l.Redis.Options
	info := &v.l.MQTT.Info
	v.secret("redis.options.password", &o.Password, "redis.options.password-file", o.PasswordFile)
	v.secret("mqtt.info.operator-token", &info.OperatorToken, "mqtt.info.operator-token-file",
		info.OperatorTokenFile)
	v.pair("mqtt.info.cert", info.Cert, "mqtt.info.key", info.Key)
	switch other := v.l.DashboardCfg.SecretFile; {
	case other == "" || v.l.unused("dashboard.secret-file"):
		v.secret("mqtt.info.token", &info.Token, "mqtt.info.token-file", info.TokenFile)
	case info.TokenFile != "":
		v.bad("dashboard.secret-file", "%s is set too; set only one of them",
			v.givenBy("mqtt.info.token-file"))
	default:
		v.secret("mqtt.info.token", &info.Token, "dashboard.secret-file", other)
	}
}

func (v *validator) redis() {
	l := v.l
	v.hostPort("redis.options.addr", l.Redis.Options.Addr, "127.0.0.1:6379")
	if v.given("redis.options.addr") && (l.StorageURL != "" || !l.storageGiven()) {
		v.warn("redis.options.addr", "it has no effect; it needs storage redis without storage-url")
	}
	if l.StorageURL == "" {
		return
	}
	if _, err := redisconn.ParseURL(l.StorageURL); err != nil {
		v.bad("storage-url", "%q is not the URL of a Redis server; %v", redact.URL(l.StorageURL), err)
	}
}

func (v *validator) auth() {
	a := v.l.Auth
	v.needs("auth.way", a.Way != 0, "1", "auth.datasource", "auth.conf-path", "auth.blacklist-path")
	if a.StrictACLFile && (a.ACLFile == "" || a.PasswordFile == "") {
		v.bad("auth.strict-acl-file", "set auth.acl-file and auth.password-file too, or remove it")
	}
	if a.ACLFile != "" && a.AcceptsAll() && !a.AllowAnonymous && v.given("auth.allow-anonymous") {
		v.bad("auth.allow-anonymous", "nobody could connect; set auth.password-file, or remove it")
	}
	switch {
	case a.Way == 0:
	case a.PasswordFile == "" && (a.ACLFile != "" || a.AllowAnonymous):
		key := "auth.acl-file"
		if a.ACLFile == "" {
			key = "auth.allow-anonymous"
		}
		v.bad(key, "it has no effect on the datasource; remove it, or %s", v.l.GivenBy("auth.way"))
	case a.PasswordFile != "":
		v.bad("auth.password-file", "%s is set too; set only one of them", v.l.GivenBy("auth.way"))
	case a.Datasource == 0 && a.BlacklistPath == "":
		v.bad("auth.datasource",
			"nobody could connect, because %s is %d and there is no datasource; choose 1 to 5",
			v.l.GivenBy("auth.way"), a.Way)
	case a.Datasource != 0 && a.ConfPath == "":
		v.bad("auth.conf-path", "the configuration file of the datasource is missing")
	case a.Datasource == 0:
		v.needs("auth.datasource", false, "one of 1 to 5", "auth.conf-path")
	}
}

func (v *validator) listeners() {
	l := v.l
	for _, a := range []struct {
		path  string
		value *string
	}{
		{"mqtt.tcp", &l.MQTT.TCP},
		{"mqtt.ws", &l.MQTT.WS},
		{"mqtt.http", &l.MQTT.HTTP},
		{"mqtt.quic", &l.MQTT.QUIC},
	} {
		v.address(a.path, a.value)
	}
	if l.MQTT.TCP == "" && l.MQTT.WS == "" && l.MQTT.QUIC == "" && len(l.Listeners) == 0 &&
		!l.Cluster.Witness {
		v.errs = append(v.errs, errors.New("-tcp and -ws are both empty, so clients could not "+
			"connect; set one of them to an address, such as :1883"))
	}
	v.tls("mqtt.tls", l.MQTT.TLS, false)
	for i, listener := range l.Listeners {
		path := fmt.Sprintf("listeners[%d]", i)
		scheme, rest, ok := strings.Cut(listener.Address, "://")
		if !ok || rest == "" || !slices.Contains([]string{
			"tcp", "tls", "ws", "wss", "unix",
			"quic",
		}, scheme) {
			v.bad(path+".address",
				"%q is not a URL; it must start with tcp://, tls://, ws://, wss://, unix:// or quic://",
				redact.URL(listener.Address))
			continue
		}
		if listener.TLS.ServerCert != "" && !slices.Contains([]string{"tls", "wss", "quic"}, scheme) {
			v.bad(path+".address", "%s:// has no TLS, so the certificate would not be used; "+
				"write tls:// or wss://, or remove the section tls", scheme)
		}
		v.tls(path+".tls", listener.TLS, slices.Contains([]string{"tls", "wss"}, scheme) &&
			l.MQTT.TLS.ServerCert == "")
		for _, trusted := range listener.TrustedProxies {
			if _, err := ipnet.Parse(trusted); err != nil {
				v.bad(path+".trusted-proxies", "%v", err)
			}
		}
	}
}

func (v *validator) tls(path string, t TLS, needed bool) {
	switch {
	case (t.ServerCert == "") != (t.ServerKey == ""):
		v.bad(path+".server-cert", "set both server-cert and server-key; one of them is missing")
	case needed && t.ServerCert == "":
		v.bad(path+".server-cert", "this listener needs a certificate")
	case t.CACert != "" && t.ServerCert == "":
		v.bad(path+".ca-cert", "it requires server-cert, which is missing")
	case len(t.CRLs) > 0 && t.CACert == "":
		v.bad(path+".crl", "it requires ca-cert, which is missing")
	case t.CertOptional && t.CACert == "":
		v.bad(path+".cert-optional", "it requires ca-cert, which is missing")
	case t.OCSP != "" && t.ServerCert == "":
		v.bad(path+".ocsp", "it requires server-cert, which is missing")
	case len(t.SNICerts) > 0 && t.ServerCert == "":
		v.bad(path+".sni-certs", "it requires server-cert, which is missing")
	}
}

// address checks the address of a listener, and changes "1883" to ":1883".
func (v *validator) address(path string, value *string) {
	if *value == "" {
		return
	}
	full := *value
	if !strings.Contains(full, ":") {
		full = ":" + full
	}
	_, port, err := net.SplitHostPort(full)
	n, perr := strconv.ParseUint(port, 10, 16)
	switch {
	case err != nil || perr != nil:
		v.bad(path, "%q is not an address; write it as \":1883\" or \"192.0.2.1:1883\"", *value)
	case n == 0:
		v.bad(path, "%q has no port; use 1 to 65535", *value)
	}
	*value = full
}

func (v *validator) flapping() {
	const section = "limits.flapping."
	f := &v.l.Limits.Flapping
	if !v.l.Given(section+"connections") && (v.l.Given(section+"window") || v.l.Given(section+"ban")) {
		v.bad(section+"connections", "is missing, so nobody would be banned; write how often a "+
			"client may connect within the window")
	}
	if f.Window == 0 {
		v.bad(section+"window", "must be a time above 0, such as 1m")
	}
	if f.Ban == 0 {
		v.bad(section+"ban", "must be a time above 0, such as 5m")
	}
}
