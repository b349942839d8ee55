package mqtt

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/auth/authtest"
)

func TestCertificateWithOnlyACommonName(t *testing.T) {
	t.Parallel()
	ours, other := authtest.NewAuthority(t), authtest.NewAuthority(t)
	named := func(by *authtest.Authority, name string, alternative ...string) tls.Certificate {
		return by.Issue(t, func(c *x509.Certificate) {
			c.Subject.CommonName = name
			c.DNSNames = alternative
			c.IPAddresses = nil
		})
	}
	expired := ours.Issue(t, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) })
	for _, tc := range []struct {
		certificate      tls.Certificate
		serverName, want string
		off              bool
	}{
		{certificate: named(ours, "127.0.0.1")},
		{certificate: named(ours, "Hub"), serverName: "hub"},
		{certificate: named(ours, "*.plant.test"), serverName: "hub.plant.test"},
		{certificate: ours.Issue(t, nil)},
		{certificate: named(ours, "hub"), serverName: "hub", off: true, want: "set TLSCommonName"},
		{certificate: named(ours, "127.0.0.1"), off: true, want: "set TLSCommonName"},
		{certificate: named(ours, "hub"), want: `the Common Name "hub", and not "127.0.0.1"`},
		{certificate: named(ours, "hub", "other"), serverName: "hub", want: "valid for other"},
		{certificate: named(other, "127.0.0.1"), want: "unknown authority"},
		{certificate: expired, want: "expired"},
	} {
		l, err := tls.Listen("tcp", "127.0.0.1:0",
			&tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{tc.certificate}})
		require.NoError(t, err)
		done := make(chan struct{})
		go func() {
			defer close(done)
			if nc, err := l.Accept(); err == nil {
				_, _ = nc.Read(make([]byte, 1))
				_ = nc.Close()
			}
		}()
		b := New(Config{
			TLS:           &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: ours.Pool, ServerName: tc.serverName},
			TLSCommonName: !tc.off,
		})
		var nc net.Conn
		nc, err = b.dial(t.Context(), "mqtts://"+l.Addr().String())
		if tc.want == "" {
			require.NoError(t, err)
			_ = nc.Close()
		} else {
			require.ErrorContains(t, withTLSRemedy(nil, err), tc.want)
		}
		<-done
		require.NoError(t, l.Close())
	}
}
