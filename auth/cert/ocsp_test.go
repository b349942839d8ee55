package cert_test

import (
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ocsp"

	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/auth/cert"
)

// TestStapledOCSP checks that a stapled OCSP response must confirm the certificate now, and must be
// signed by an authorised certificate other than the client's own.
func TestStapledOCSP(t *testing.T) {
	authority, stranger := authtest.NewAuthority(t), authtest.NewAuthority(t)
	state := shown(t, authority, named("ann"))
	leaf := state.PeerCertificates[0]
	responder := authority.Issue(t, func(c *x509.Certificate) {
		c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageOCSPSigning}
	})
	other := authority.Issue(t, named("bob")) // has ExtKeyUsageClientAuth, as all clients
	for _, tc := range map[string]struct {
		change func(*ocsp.Response)
		by     *tls.Certificate // nil: the authority
		want   string           // empty: the client is let in
	}{
		"good":                 {func(*ocsp.Response) {}, nil, ""},
		"good, by a responder": {func(*ocsp.Response) {}, &responder, ""},
		"good, without an end": {func(r *ocsp.Response) { r.NextUpdate = time.Time{} }, nil, ""},
		"revoked":              {func(r *ocsp.Response) { r.Status = ocsp.Revoked }, nil, "is revoked"},
		"unknown":              {func(r *ocsp.Response) { r.Status = ocsp.Unknown }, nil, "does not know"},
		"of another":           {func(r *ocsp.Response) { r.SerialNumber = other.Leaf.SerialNumber }, nil, "OCSP"},
		"by another client":    {func(*ocsp.Response) {}, &other, "who may not"},
		"old": {func(r *ocsp.Response) {
			r.ThisUpdate, r.NextUpdate = time.Now().Add(-3*time.Hour), time.Now().Add(-time.Hour)
		}, nil, "out of date"},
		"from the future": {func(r *ocsp.Response) { r.ThisUpdate = time.Now().Add(time.Hour) }, nil, "out of date"},
	} {
		template := ocsp.Response{
			Status: ocsp.Good, SerialNumber: leaf.SerialNumber, ThisUpdate: time.Now().Add(-time.Minute),
			NextUpdate: time.Now().Add(time.Hour), RevokedAt: time.Now().Add(-time.Hour),
		}
		tc.change(&template)
		by := authority.Certificate
		key := crypto.Signer(authority.Key)
		if tc.by != nil {
			by = tc.by.Leaf
			key = tc.by.PrivateKey.(crypto.Signer)
			template.Certificate = by
		}
		answer, err := ocsp.CreateResponse(authority.Certificate, by, template, key)
		require.NoError(t, err)
		stapled := *state
		stapled.OCSPResponse = answer
		a := open(t, cert.Config{RequireOCSP: true})
		if tc.want == "" {
			authtest.Login(t, a, with(&stapled, "", "c"))
			continue
		}
		refuses(t, a, with(&stapled, "", "c"), tc.want)
	}
	foreign, err := ocsp.CreateResponse(stranger.Certificate, stranger.Certificate, ocsp.Response{
		Status: ocsp.Good, SerialNumber: leaf.SerialNumber, ThisUpdate: time.Now(),
	}, stranger.Key)
	require.NoError(t, err)
	for want, answer := range map[string][]byte{"OCSP answer:": foreign, "answer: asn1": []byte("x")} {
		stapled := *state
		stapled.OCSPResponse = answer
		refuses(t, open(t, cert.Config{}), with(&stapled, "", "c"), want)
	}
	refuses(t, open(t, cert.Config{RequireOCSP: true}), with(state, "", "c"), "stapled no")
	authtest.Login(t, open(t, cert.Config{}), with(state, "", "c"))
}

// TestClientsStapleOCSP checks that a listener requests OCSP responses from clients without further
// configuration.
func TestClientsStapleOCSP(t *testing.T) {
	authority := authtest.NewAuthority(t)
	own, client := authority.Issue(t, nil), authority.Issue(t, nil)
	client.OCSPStaple = []byte("answer")
	near, far := net.Pipe()
	defer func() { require.NoError(t, near.Close()) }()
	go func() {
		c := tls.Client(far, &tls.Config{
			MinVersion: tls.VersionTLS13, RootCAs: authority.Pool, ServerName: "localhost",
			Certificates: []tls.Certificate{client},
		})
		_, _ = c.Read(make([]byte, 1)) // until the test ends
	}()
	s := tls.Server(near, &tls.Config{
		MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{own},
		ClientCAs: authority.Pool, ClientAuth: tls.RequireAndVerifyClientCert,
	})
	require.NoError(t, s.HandshakeContext(t.Context()))
	require.Equal(t, client.OCSPStaple, s.ConnectionState().OCSPResponse)
}
