package guard

import (
	"crypto/tls"
	"crypto/x509"
)

// TLS returns a copy of a configuration in which a callback for certificates that panics fails the
// handshake. It is for libraries that shake hands on goroutines of their own.
func TLS(config *tls.Config) *tls.Config {
	if config == nil {
		return nil
	}
	c := config.Clone()
	c.GetCertificate = withoutPanic(c.GetCertificate)
	c.GetClientCertificate = withoutPanic(c.GetClientCertificate)
	if get := withoutPanic(c.GetConfigForClient); get != nil {
		c.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
			found, err := get(h)
			return TLS(found), err
		}
	}
	if verify := c.VerifyConnection; verify != nil {
		c.VerifyConnection = func(s tls.ConnectionState) (err error) {
			defer AsError(&err)
			return verify(s)
		}
	}
	if verify := c.VerifyPeerCertificate; verify != nil {
		c.VerifyPeerCertificate = func(raw [][]byte, chains [][]*x509.Certificate) (err error) {
			defer AsError(&err)
			return verify(raw, chains)
		}
	}
	return c
}

func withoutPanic[A, R any](fn func(A) (R, error)) func(A) (R, error) {
	if fn == nil {
		return nil
	}
	return func(arg A) (_ R, err error) {
		defer AsError(&err)
		return fn(arg)
	}
}
