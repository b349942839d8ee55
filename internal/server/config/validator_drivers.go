package config

import (
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/topics"
)

// The drivers check their configurations too, but name the fields of Go. These checks come first,
// and name the key and its line. None of them shows an address, which may contain a password.

// requires reports a mistake at the key path if it is on, and the key other is missing.
func (v *validator) requires(path string, on bool, other string, present bool) {
	if on && !present {
		v.bad(path, "it needs %s, which is missing or empty", other)
	}
}

var hostName = regexp.MustCompile(`^[\pL\pN_.-]*$`)

// splitAddress splits a host with an optional port. port is 0 if there is none.
func splitAddress(address string) (host string, port int, ok bool) {
	host, digits, err := net.SplitHostPort(address)
	if err != nil {
		host = strings.TrimSuffix(strings.TrimPrefix(address, "["), "]")
	} else {
		port, ok = parsePort(digits)
		if !ok {
			return "", 0, false
		}
	}
	_, err = netip.ParseAddr(host)
	return host, port, err == nil || hostName.MatchString(host)
}

func parsePort(digits string) (port int, ok bool) {
	n, err := strconv.ParseUint(digits, 10, 16)
	return int(n), err == nil && n > 0
}

// hostPort checks the address of one server, and reports whether it is valid.
func (v *validator) hostPort(path, address, example string) bool {
	_, _, ok := splitAddress(address)
	if !ok {
		v.bad(path, "write only the host and the port, such as %s", example)
	}
	return ok
}

// url checks the URL of a server, and returns its scheme, or "" if it is wrong.
func (v *validator) url(path, text string, schemes ...string) string {
	scheme := ""
	for _, one := range eachHost(text) {
		scheme = schemeOf(one)
		if !slices.Contains(schemes, scheme) {
			v.bad(path, "write it as %s://host:port; a password with special characters has a key of its own",
				schemes[0])
			return ""
		}
	}
	return scheme
}

// schemeOf returns the scheme of a URL with one host, or "" if the URL is wrong.
func schemeOf(text string) string {
	u, err := url.Parse(text)
	// With a /, ? or # in a password, what precedes that may look like a host and a port.
	if err == nil && u.Opaque == "" && (u.User != nil || u.Host == "" || !strings.Contains(text, "@")) {
		if _, _, ok := splitAddress(u.Host); ok {
			return u.Scheme
		}
	}
	return ""
}

// severalHosts matches a URL of PostgreSQL with a list of hosts, which package url cannot read. Its
// groups are what precedes the list, the list, and what follows it.
var severalHosts = regexp.MustCompile(`^(postgres(?:ql)?://(?:[^/?#]*@)?)([^/?#@]*,[^/?#@]*)([/?].*)?$`)

// eachHost returns a URL for each host of a URL.
func eachHost(text string) (urls []string) {
	parts := severalHosts.FindStringSubmatch(text)
	if parts == nil {
		return []string{text}
	}
	for host := range strings.SplitSeq(parts[2], ",") {
		urls = append(urls, parts[1]+host+parts[3])
	}
	return urls
}

// httpURL checks a URL, unless it is empty. tlsKey is the key that asks for TLS, or "".
func (v *validator) httpURL(path, text, tlsKey string) {
	if text == "" {
		return
	}
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		v.bad(path, "write it as https://example.org/path, without placeholders")
		return
	}
	if _, _, ok := splitAddress(u.Host); !ok {
		v.bad(path, "its host or its port is wrong; write it as https://example.org:8443/path")
	}
	if _, err := url.QueryUnescape(u.RawQuery); err != nil {
		v.bad(path, "there are no placeholders such as %%u; the request has the values")
	}
	if tlsKey != "" && u.Scheme == "http" {
		remedy := "remove " + tlsKey
		if tlsKey == "tls-enable" {
			remedy = "set tls-enable to false"
		}
		v.bad(tlsKey, "%s starts with http://, so requests would be in plain text; write https:// "+
			"there, or %s", v.givenBy(path), remedy)
	}
}

// clientTLS checks the files of the keys tls-cert, tls-key and tls-ca, which start with prefix.
func (v *validator) clientTLS(prefix, cert, key, ca string) {
	if cert != "" && key != "" {
		if _, err := textfile.ReadKeyPair(cert, key); err != nil {
			v.bad(prefix+"tls-cert", "%v", err)
		}
	}
	if ca != "" {
		if _, _, err := textfile.ReadAuthorities(ca); err != nil {
			v.bad(prefix+"tls-ca", "%v", err)
		}
	}
}

// filters checks topic filters.
func (v *validator) filters(path string, filters []string) {
	for _, f := range filters {
		if err := topics.ValidateFilter(f); err != nil {
			v.bad(path, "%q: %v", f, err)
		} else if strings.HasSuffix(f, "*") || strings.Contains(f, "*/") {
			v.warn(path, "%q matches only topics with a *; the wildcards of MQTT are + and #", f)
		}
	}
}

// firstSet returns the first of the keys that has a value, or "".
func (v *validator) firstSet(keys ...string) string {
	for _, key := range keys {
		if v.hasValue(key) {
			return key
		}
	}
	return ""
}
