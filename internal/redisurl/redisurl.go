// Package redisurl parses the URLs of Redis servers. Its errors never contain a password.
package redisurl

import (
	"errors"
	"net/url"
	"strings"

	"github.com/redis/rueidis"
)

var errUnreadable = errors.New("write it as redis://user:password@host:6379/0, with %2F, %3F, " +
	"%23 and %25 for /, ?, # and % in the password")

// Parse returns the options of a client for a URL.
func Parse(text string) (rueidis.ClientOption, error) {
	u, err := url.Parse(text)
	// If a password begins with digits, what precedes its first /, ? or # is a valid host and port.
	if err != nil || u.Opaque != "" || strings.Contains(text, "#") ||
		u.Scheme != "unix" && strings.Contains(u.Path, "@") {
		return rueidis.ClientOption{}, errUnreadable
	}
	query, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return rueidis.ClientOption{}, errUnreadable
	}
	for name := range query {
		if strings.Contains(name, "@") {
			return rueidis.ClientOption{}, errUnreadable
		}
	}
	option, err := rueidis.ParseURL(text)
	if err != nil { // it quotes parts of the URL
		return rueidis.ClientOption{}, errUnreadable
	}
	return option, nil
}
