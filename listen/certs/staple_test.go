package certs_test

import (
	"crypto/tls"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ocsp"

	"github.com/shoalmq/shoal/auth/authtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/listen/certs"
)

// of returns the files of an authority and of a server.
func of(t *testing.T, authority *authtest.Authority, server *tls.Certificate) certs.Files {
	t.Helper()
	ca, cert, key := authority.Files(t, server)
	own, err := os.ReadFile(cert)
	require.NoError(t, err)
	above, err := os.ReadFile(ca)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(cert, append(own, above...), 0o600))
	return certs.Files{Cert: cert, Key: key}
}

// TestOCSPIsStapled checks that clients get the OCSP response as long as it is valid, and that a
// response for another certificate is an error.
func TestOCSPIsStapled(t *testing.T) {
	authority := authtest.NewAuthority(t)
	server, other := authority.Issue(t, nil), authority.Issue(t, nil)
	files := of(t, authority, &server)
	files.OCSP = filepath.Join(t.TempDir(), "server.ocsp")
	answer := func(about *tls.Certificate, status int, until time.Duration) []byte {
		der, err := ocsp.CreateResponse(authority.Certificate, authority.Certificate, ocsp.Response{
			Status: status, SerialNumber: about.Leaf.SerialNumber, RevokedAt: time.Now(),
			ThisUpdate: time.Now().Add(-time.Hour), NextUpdate: time.Now().Add(until),
		}, authority.Key)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(files.OCSP, der, 0o600))
		return der
	}
	stapled := func(c *certs.Certificates) []byte { return c.Current().Certificates[0].OCSPStaple }

	good := answer(&server, ocsp.Good, time.Hour)
	c, err := certs.Load(files)
	require.NoError(t, err)
	require.Equal(t, good, stapled(c))
	answer(&server, ocsp.Good, -time.Minute)
	c, err = certs.Load(files)
	require.NoError(t, err, "a broker starts without it")
	require.Empty(t, stapled(c))
	answer(&server, ocsp.Good, 2*time.Second)
	c, err = certs.Load(files)
	require.NoError(t, err)
	require.Eventually(t, func() bool { return len(stapled(c)) == 0 }, timelimit.Of(time.Minute),
		10*time.Millisecond, "it has run out")
	answer(&server, ocsp.Revoked, time.Hour)
	_, err = certs.Load(files)
	require.ErrorContains(t, err, "is revoked")
	answer(&other, ocsp.Good, time.Hour)
	_, err = certs.Load(files)
	require.ErrorContains(t, err, files.OCSP)
}
