package http

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/auth/source"
)

// Config is the configuration for [New].
type Config struct {
	// AuthURL is the URL for logins. Required, unless Source.Login is source.Anyone.
	AuthURL string
	// ACLURL is the URL for rules. If it is empty, only Source.Everybody and the rules in
	// responses to logins apply.
	ACLURL string
	// ReviewURL is the URL for requests whether connected clients may stay; see the package
	// documentation. If it is empty, connected clients are not disconnected when their user
	// changes.
	ReviewURL string
	// ExistsURL is the URL for requests whether a user still exists; see the package
	// documentation. If it is empty, the session of a deleted user keeps its ClientID.
	ExistsURL string
	// Method is POST, the default, or GET.
	Method string
	// Form sends forms instead of JSON objects.
	Form bool
	// AuthFields and ACLFields have the names of the fields and their templates. Default: see
	// the package documentation.
	AuthFields, ACLFields map[string]string
	// Headers has additional headers and their templates for all requests. The templates can
	// contain only ${name}.
	Headers map[string]string
	// PerTopic sends a request for each topic instead of one for all rules of a client.
	PerTopic bool
	// Comqtt uses the format of comqtt.
	Comqtt bool
	// TLS is the TLS configuration for the service, for example with its certificate
	// authorities, or a client certificate.
	TLS *tls.Config
	// MaxIdle is the maximum number of idle connections. Default 64.
	MaxIdle int
	// Source has the options for users and rules; see package auth/source.
	Source source.Config
}

const (
	defaultIdle = 64
	idleTime    = 90 * time.Second
	dialTimeout = 5 * time.Second
)

var (
	ofClients = []string{"name", "user_name", "client_id"}
	ofLogins  = append([]string{"password", "remote_ip", "listener", "common_name"}, ofClients...)
	ofTopics  = append([]string{"topic", "action", "qos", "retain"}, ofClients...)
)

// New creates an Authenticator. It does no I/O.
func New(cfg Config) (*source.Authenticator, error) {
	return newWithDial(cfg, (&net.Dialer{Timeout: dialTimeout}).DialContext)
}

func newWithDial(cfg Config, dial func(context.Context, string, string) (net.Conn, error),
) (*source.Authenticator, error) {
	cfg = cfg.withDefaults()
	if err := cfg.check(); err != nil {
		return nil, err
	}
	transport := &http.Transport{
		Proxy:           http.ProxyFromEnvironment,
		DialContext:     dial,
		TLSClientConfig: cfg.TLS, ForceAttemptHTTP2: true, MaxIdleConns: cfg.MaxIdle,
		MaxIdleConnsPerHost: cfg.MaxIdle,
		IdleConnTimeout:     idleTime,
	}
	s := &service{
		cfg: cfg, reviewFields: withoutPassword(cfg.AuthFields), transport: transport,
		client: &http.Client{
			Transport: transport,
			CheckRedirect: func(*http.Request, []*http.Request) error {
				return http.ErrUseLastResponse
			},
		},
	}
	if cfg.PerTopic {
		return source.New(&judge{s}, cfg.Source)
	}
	return source.New(s, cfg.Source)
}

func (c Config) withDefaults() Config {
	c.Method = cmp.Or(c.Method, http.MethodPost)
	c.Method = strings.ToUpper(c.Method)
	c.MaxIdle = cmp.Or(c.MaxIdle, defaultIdle)
	c.Source.Name = cmp.Or(c.Source.Name, "http")
	if c.AuthFields == nil {
		c.AuthFields = map[string]string{
			"user_name": "${user_name}", "client_id": "${client_id}", "password": "${password}",
		}
		if c.Comqtt {
			c.AuthFields = map[string]string{"user": "${name}", "password": "${password}"}
		}
	}
	if c.ACLFields == nil {
		switch {
		case c.Comqtt:
			c.ACLFields = map[string]string{"user": "${name}"}
		case c.PerTopic:
			c.ACLFields = make(map[string]string)
			for _, name := range []string{
				"user_name", "client_id", "topic", "action", "qos",
				"retain",
			} {
				c.ACLFields[name] = "${" + name + "}"
			}
		default:
			c.ACLFields = map[string]string{"name": "${name}"}
		}
	}
	return c
}

func (c *Config) check() error {
	var errs []error
	if c.AuthURL != "" || c.Source.Login != source.Anyone {
		errs = append(errs, checkURL("AuthURL", c.AuthURL))
	}
	if c.ACLURL != "" {
		errs = append(errs, checkURL("ACLURL", c.ACLURL))
	}
	if c.ReviewURL != "" {
		errs = append(errs, checkURL("ReviewURL", c.ReviewURL))
	}
	if c.ExistsURL != "" {
		errs = append(errs, checkURL("ExistsURL", c.ExistsURL))
	}
	if c.Method != http.MethodGet && c.Method != http.MethodPost {
		errs = append(errs, fmt.Errorf("http: Config.Method is %q; it must be GET or POST",
			c.Method))
	}
	if c.PerTopic && (c.ACLURL == "" || c.Comqtt) {
		errs = append(errs, errors.New("http: Config.PerTopic needs ACLURL, and is not comqtt's"))
	}
	acl := []string{"name"} // the rules are cached by name
	if c.PerTopic {
		acl = ofTopics
	}
	errs = append(errs, checkTemplates("AuthFields", c.AuthFields, ofLogins),
		checkTemplates("ACLFields", c.ACLFields, acl),
		checkTemplates("Headers", c.Headers, []string{"name"}))
	return errors.Join(errs...)
}

func checkURL(field, text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" {
		// The original error may contain a password.
		return fmt.Errorf("http: Config.%s must be http://host/path or https://host/path", field)
	}
	return nil
}

func checkTemplates(field string, templates map[string]string, known []string) error {
	for key, text := range templates {
		for _, name := range names(text) {
			if !slices.Contains(known, name) {
				return fmt.Errorf("http: Config.%s[%q] has ${%s}; there are %v", field, key, name,
					known)
			}
		}
	}
	return nil
}

// withoutPassword returns the templates that do not contain the password.
func withoutPassword(templates map[string]string) map[string]string {
	rest := maps.Clone(templates)
	maps.DeleteFunc(rest, func(_, template string) bool {
		return slices.Contains(names(template), "password")
	})
	return rest
}

// names returns the names of the placeholders in a template.
func names(template string) (list []string) {
	for {
		_, rest, found := strings.Cut(template, "${")
		if !found {
			return list
		}
		name, after, closed := strings.Cut(rest, "}")
		if !closed {
			return append(list, rest+" without a brace")
		}
		list = append(list, name)
		template = after
	}
}

// fill replaces the placeholders in a template by values.
func fill(template string, values map[string]string) string {
	var b strings.Builder
	for {
		before, rest, found := strings.Cut(template, "${")
		_, _ = b.WriteString(before) // never fails, like the other calls
		if !found {
			return b.String()
		}
		name, after, _ := strings.Cut(rest, "}")
		_, _ = b.WriteString(values[name])
		template = after
	}
}
