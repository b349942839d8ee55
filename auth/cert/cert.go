package cert

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"strings"
	"unicode/utf8"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/base/watch"
)

// Field is a field of a certificate.
type Field string

// The fields that can be used as names.
const (
	CommonName Field = "common-name" // the common name of the subject
	Subject    Field = "subject"     // the complete subject, in the format of RFC 2253
	DNS        Field = "dns"         // the first subject alternative name of type DNS
	Email      Field = "email"       // the first subject alternative name of type e-mail
	URI        Field = "uri"         // the first subject alternative name of type URI
	Serial     Field = "serial"      // the serial number, in decimal
)

// Config is the configuration of an [Authenticator]. The zero value uses the common name as the
// user name.
type Config struct {
	// Name is the field that has the user name. Default CommonName.
	Name Field
	// AnyUserName ignores the user name that clients send. By default it must match the
	// certificate.
	AnyUserName bool
	// ClientID is the field that has the ClientID. If it is empty, clients choose their own.
	ClientID Field
	// CRLs are the files with revocation lists.
	CRLs []string
	// RequireCRL refuses certificates of authorities that have no revocation list.
	RequireCRL bool
	// OldCRLs continues to use revocation lists that have expired.
	OldCRLs bool
	// RequireOCSP refuses clients that do not staple an OCSP response.
	RequireOCSP bool
	// NoWatch does not watch the files. Call Reload after a change.
	NoWatch bool
	// Logger receives a message when the lists change. Default: none.
	Logger *slog.Logger
	// Source has the options for rules; see package auth/source.
	Source source.Config
}

// Authenticator implements [shoal.Authenticator] and [shoal.Authorizer]. Create one with [New],
// and close it after the broker has been shut down.
type Authenticator struct {
	*source.Authenticator

	lists *lists
}

// New creates an [Authenticator] and reads the revocation lists.
func New(cfg Config) (*Authenticator, error) {
	cfg.Name = cmp.Or(cfg.Name, CommonName)
	cfg.Source.Name = cmp.Or(cfg.Source.Name, "cert")
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	for field, f := range map[string]Field{"Name": cfg.Name, "ClientID": cfg.ClientID} {
		if _, known := cfg.value(new(x509.Certificate), f); !known && f != "" {
			return nil, fmt.Errorf("cert: Config.%s is %q; it must be %q, %q, %q, %q, %q or %q",
				field, f,
				CommonName, Subject, DNS, Email, URI, Serial)
		}
	}
	if cfg.RequireCRL && len(cfg.CRLs) == 0 {
		return nil, errors.New("cert: Config.RequireCRL is set, and CRLs is empty")
	}
	if cfg.Source.Login != "" && cfg.Source.Login != source.ByUserName {
		return nil, errors.New("cert: Config.Source.Login has no meaning here; leave it empty")
	}
	cfg.Source.Local, cfg.Source.NoPassword = true, true
	// Changed lists are reported. A list that merely expires must not disconnect the whole fleet.
	cfg.Source.Recheck = cmp.Or(cfg.Source.Recheck, -1)
	l := &lists{cfg: cfg}
	if err := l.load(); err != nil {
		return nil, err
	}
	a, err := source.New(&certificates{cfg: cfg, lists: l}, cfg.Source)
	if err != nil {
		return nil, err
	}
	l.changed = a.InvalidateAll
	if !cfg.NoWatch && len(cfg.CRLs) > 0 {
		l.watcher = watch.Start(cfg.CRLs, watch.Interval, cfg.Logger, l.reload)
	}
	return &Authenticator{Authenticator: a, lists: l}, nil
}

// Reload reads the revocation lists again if they have changed. If one of them is invalid,
// Reload logs and returns the error, and the previous lists remain in use. It also returns an error
// while a watched file is still being written. After a change, clients with revoked certificates
// are disconnected.
func (a *Authenticator) Reload() error { return a.lists.watcher.Now(a.lists.reload) }

// certificates implements source.Source.
type certificates struct {
	cfg   Config
	lists *lists
}

var (
	_ source.Reviewer = (*certificates)(nil)
	_ io.Closer       = (*certificates)(nil)
)

// Close implements io.Closer.
func (c *certificates) Close() error {
	c.lists.watcher.Close()
	return nil
}

// Rules implements source.Source. Certificates have no rules.
func (*certificates) Rules(context.Context, *source.Subject) (*acl.List, error) { return nil, nil }

func refused(format string, args ...any) error {
	return fmt.Errorf("%w: cert: %w", source.ErrRefused, fmt.Errorf(format, args...))
}

// User implements source.Source.
func (c *certificates) User(_ context.Context, q *source.Query) (*source.User, error) {
	leaf, chains, err := verified(q.Credentials)
	if err != nil {
		return nil, err
	}
	name, _ := c.cfg.value(leaf, c.cfg.Name)
	switch given := q.Credentials.UserName; {
	case name == "" || !utf8.ValidString(name) || strings.ContainsRune(name, 0):
		return nil, refused("the certificate has no %s that is a name", c.cfg.Name)
	case given != "" && given != name && !c.cfg.AnyUserName:
		return nil, refused("the certificate is another user's")
	}
	id := ""
	if c.cfg.ClientID != "" {
		id, _ = c.cfg.value(leaf, c.cfg.ClientID)
		if id == "" {
			return nil, refused("the certificate has no %s, which is the client ID", c.cfg.ClientID)
		}
	}
	if attribute := c.cfg.Source.TenantAttribute; countValues(leaf, attribute) > 1 {
		return nil, refused("the certificate has several values for %s, which is the tenant", attribute)
	}
	err = errors.Join(c.lists.check(chains),
		c.cfg.checkStaple(q.Credentials.TLS.OCSPResponse, chains))
	if err != nil {
		return nil, refused("%w", err)
	}
	return &source.User{
		Name: name, ClientID: id, Verified: true, Attributes: attributes(leaf),
		Expires: leaf.NotAfter, Data: chains,
	}, nil
}

// Review implements source.Reviewer. It checks the certificate with the current revocation lists.
// The OCSP response of the login is not checked again.
func (c *certificates) Review(_ context.Context, u *source.User) (*source.User, error) {
	chains, _ := u.Data.([][]*x509.Certificate)
	if err := c.lists.check(chains); err != nil {
		return nil, refused("%w", err)
	}
	return u, nil
}

// verified returns the certificate of a client, and the certificate chains that the listener has
// verified.
func verified(c *shoal.Credentials) (*x509.Certificate, [][]*x509.Certificate, error) {
	switch {
	case c.TLS == nil:
		return nil, nil, refused("the connection is not by TLS")
	case len(c.TLS.PeerCertificates) == 0:
		return nil, nil, refused("the client has shown no certificate")
	case len(c.TLS.VerifiedChains) == 0:
		return nil, nil, refused("the listener does not verify certificates; set tls.Config.ClientAuth")
	}
	return c.TLS.PeerCertificates[0], c.TLS.VerifiedChains, nil
}

// value returns the value of a field of a certificate, and whether there is such a field.
func (Config) value(c *x509.Certificate, f Field) (text string, known bool) {
	switch f {
	case CommonName:
		return c.Subject.CommonName, true
	case Subject:
		return c.Subject.String(), true
	case DNS:
		return first(c.DNSNames), true
	case Email:
		return first(c.EmailAddresses), true
	case URI:
		if len(c.URIs) > 0 {
			text = c.URIs[0].String()
		}
		return text, true
	case Serial:
		if c.SerialNumber != nil {
			text = c.SerialNumber.String()
		}
		return text, true
	}
	return "", false
}

func first(list []string) string {
	if len(list) == 0 {
		return ""
	}
	return list[0]
}

func attributes(c *x509.Certificate) map[string]string {
	var cfg Config
	uri, _ := cfg.value(c, URI)
	serial, _ := cfg.value(c, Serial)
	all := map[string]string{
		"common_name": c.Subject.CommonName, "organisation": first(c.Subject.Organization), //nolint:misspell // its name
		"organisational_unit": first(c.Subject.OrganizationalUnit), "serial": serial,
		"dns":   first(c.DNSNames),
		"email": first(c.EmailAddresses), "uri": uri,
	}
	maps.DeleteFunc(all, func(_, value string) bool { return value == "" })
	return all
}

// countValues returns how many values a certificate has for one of its attributes that can have
// several.
func countValues(c *x509.Certificate, attribute string) (n int) {
	switch attribute {
	case "common_name":
		for _, name := range c.Subject.Names {
			if name.Type.String() == "2.5.4.3" {
				n++
			}
		}
	case "organisation":
		n = len(c.Subject.Organization) //nolint:misspell // the name of the field
	case "organisational_unit":
		n = len(c.Subject.OrganizationalUnit)
	case "dns":
		n = len(c.DNSNames)
	case "email":
		n = len(c.EmailAddresses)
	case "uri":
		n = len(c.URIs)
	}
	return n
}
