package mqtt

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"

	"github.com/shoalmq/shoal/internal/base/setting"
)

// tlsFor returns the TLS configuration for a connection to a host.
func (c *Config) tlsFor(host string) *tls.Config {
	given := cmp.Or(c.TLS, &tls.Config{MinVersion: tls.VersionTLS12})
	if !c.TLSCommonName || given.InsecureSkipVerify {
		return given
	}
	own := given.Clone()
	own.InsecureSkipVerify = true // VerifyConnection checks the chain and the name instead
	own.VerifyConnection = func(state tls.ConnectionState) (err error) {
		name := cmp.Or(given.ServerName, host)
		state.VerifiedChains, err = verify(given, state.PeerCertificates, name)
		if err != nil || given.VerifyConnection == nil {
			return err
		}
		return given.VerifyConnection(state)
	}
	return own
}

// verify checks a server's certificates as package tls does, but takes the Common Name for the name
// of a certificate that has no other.
func verify(c *tls.Config, sent []*x509.Certificate, name string) ([][]*x509.Certificate, error) {
	if len(sent) == 0 {
		return nil, errors.New("the other broker has sent no certificate")
	}
	o := x509.VerifyOptions{Roots: c.RootCAs, Intermediates: x509.NewCertPool()}
	if c.Time != nil {
		o.CurrentTime = c.Time()
	}
	for _, intermediate := range sent[1:] {
		o.Intermediates.AddCert(intermediate)
	}
	chains, err := sent[0].Verify(o)
	if err != nil {
		return nil, err
	}
	leaf := *sent[0]
	if hasOnlyCommonName(&leaf) {
		// Verify has applied the name constraints only to alternative names.
		if slices.ContainsFunc(slices.Concat(chains...), constrainsNames) {
			return nil, errors.New("the certificate needs a Subject Alternative Name, because its authority has name constraints")
		}
		leaf.DNSNames = []string{leaf.Subject.CommonName}
		if ip := net.ParseIP(leaf.Subject.CommonName); ip != nil {
			leaf.IPAddresses = []net.IP{ip}
		}
		if leaf.VerifyHostname(name) != nil {
			return nil, fmt.Errorf("the certificate has the Common Name %q, and not %q",
				leaf.Subject.CommonName, name)
		}
		return chains, nil
	}
	return chains, leaf.VerifyHostname(name)
}

func hasOnlyCommonName(c *x509.Certificate) bool {
	return len(c.DNSNames)+len(c.IPAddresses) == 0 && c.Subject.CommonName != ""
}

func constrainsNames(c *x509.Certificate) bool {
	return len(c.PermittedDNSDomains)+len(c.ExcludedDNSDomains)+len(c.PermittedIPRanges)+
		len(c.ExcludedIPRanges) > 0
}

// withTLSRemedy adds the remedy to the error for a certificate that has only a Common Name.
func withTLSRemedy(log *slog.Logger, err error) error {
	wrong, ok := errors.AsType[x509.HostnameError](err)
	if !ok || !hasOnlyCommonName(wrong.Certificate) {
		return err
	}
	return fmt.Errorf("%w; %s", err, setting.Sprintf(log,
		"the certificate has only the Common Name %q; set {TLSCommonName} to accept that",
		wrong.Certificate.Subject.CommonName))
}
