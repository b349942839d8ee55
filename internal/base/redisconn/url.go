package redisconn

import (
	"cmp"
	"crypto/tls"
	"errors"
	"net/url"
	"strings"

	"github.com/redis/rueidis"

	"github.com/shoalmq/shoal/internal/base/textfile"
)

var errUnreadable = errors.New("write it as redis://user:password@host:6379/0, with %2F, %3F, " +
	"%23 and %25 for /, ?, # and % in the password")

// ParseURL returns the options of a client for a URL. In addition to the parameters of the library,
// it knows sentinel_username, sentinel_password and sentinel_tls.
func ParseURL(text string) (rueidis.ClientOption, error) {
	u, err := url.Parse(text)
	// If a password starts with digits, what precedes its first /, ? or # is a valid host and port.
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
	sentinel := &option.Sentinel
	sentinel.Username = query.Get("sentinel_username")
	sentinel.Password = query.Get("sentinel_password")
	secure, ok := textfile.Switch(cmp.Or(query.Get("sentinel_tls"), "false"))
	switch {
	case !ok:
		return rueidis.ClientOption{}, errors.New("sentinel_tls must be true or false")
	case sentinel.MasterSet == "" && (secure || sentinel.Username+sentinel.Password != ""):
		return rueidis.ClientOption{}, errors.New("the parameters for sentinels need master_set")
	case secure:
		// With rediss it is the same value, so that later changes apply to all servers.
		sentinel.TLSConfig = cmp.Or(option.TLSConfig,
			&tls.Config{MinVersion: tls.VersionTLS12, ServerName: u.Hostname()})
	}
	return option, nil
}
