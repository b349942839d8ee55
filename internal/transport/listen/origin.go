package listen

import (
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"path"
	"slices"
	"strings"
)

// A browser lets each web page open a WebSocket to any address, also to the loopback address, and
// with the cookies of that address. Only the header Origin tells which page it is.

// hostless has what browsers send as the Origin of a local file. Such a pattern matches only that
// text.
var hostless = []string{"null", "file://"}

// CheckOrigins returns an error if a pattern is invalid, or cannot match the Origin of any page.
func CheckOrigins(patterns []string) error {
	for _, p := range patterns {
		if slices.Contains(hostless, p) {
			continue
		}
		if _, err := path.Match(strings.ToLower(p), "host"); err != nil || p == "" {
			return fmt.Errorf("%q is no pattern of path.Match, such as \"*.example.org\"", p)
		}
		scheme, host, ok := strings.Cut(p, "://")
		if !ok {
			scheme = ""
			host = p
		}
		if host == "" || strings.Contains(host, "/") {
			return fmt.Errorf("%q has a path or no host, and so matches no page: a page is known by its scheme, host and port, such as \"https://app.example.org\"", p)
		}
		if scheme == "https" && strings.HasSuffix(host, ":443") ||
			scheme == "http" && strings.HasSuffix(host, ":80") {
			return fmt.Errorf("%q matches no page, because browsers leave out the default port: remove it", p)
		}
	}
	return nil
}

// page is the web page that has sent a request.
type page struct {
	origin    *url.URL
	isListed  bool // a pattern of WebSocketOptions.Origins matches its origin
	isOwn     bool // it is from the host to which it connects
	isBrowser bool // the request has the User-Agent of a browser, which a page cannot change
}

// pageOf returns nil if the request is from no web page. Some libraries for devices send an Origin
// such as "file://".
func pageOf(r *http.Request, patterns []string) *page {
	header := r.Header.Get("Origin")
	origin, err := url.Parse(header)
	if err != nil {
		origin = new(url.URL)
	}
	isBrowser := strings.HasPrefix(r.UserAgent(), "Mozilla/")
	isWeb := origin.Scheme == "http" || origin.Scheme == "https" || header == "null"
	if header == "" || !isWeb && !isBrowser {
		return nil
	}
	isFrom := func(host string) bool {
		return host != "" && strings.EqualFold(withoutDefaultPort(origin.Host), withoutDefaultPort(host))
	}
	return &page{
		origin: origin, isBrowser: isBrowser,
		isOwn: isFrom(r.Host) || isFrom(r.Header.Get("X-Forwarded-Host")),
		isListed: slices.ContainsFunc(patterns, func(pattern string) bool {
			if slices.Contains(hostless, pattern) {
				return pattern == header
			}
			return matchesOrigin(pattern, origin)
		}),
	}
}

func withoutDefaultPort(host string) string {
	return strings.TrimSuffix(strings.TrimSuffix(host, ":80"), ":443")
}

func matchesOrigin(pattern string, origin *url.URL) bool {
	name := origin.Host
	if strings.Contains(pattern, "://") {
		name = origin.Scheme + "://" + name
	}
	ok, _ := path.Match(strings.ToLower(pattern), strings.ToLower(name)) // see CheckOrigins
	return ok
}

// isForeign reports whether a page comes from another machine than its browser, and is not listed.
//
// Any site can let its own name resolve to the loopback address, so a browser gains nothing by
// connecting to the host of its page. Libraries such as Paho for Python always send the name to
// which they connect as their Origin.
func (p *page) isForeign() bool {
	host := strings.ToLower(p.origin.Hostname())
	ip, _ := netip.ParseAddr(host) // a name is no loopback address
	isLocal := ip.IsLoopback() || host == "localhost" || strings.HasSuffix(host, ".localhost")
	isLibrary := p.isOwn && !p.isBrowser
	return !isLocal && !isLibrary && !p.isListed
}
