package cert

import (
	"crypto/x509"
	"errors"
	"time"

	"github.com/shoalmq/shoal/internal/transport/revocation"
)

// checkStaple returns an error if the OCSP response that a client has stapled does not confirm its
// certificate.
func (c *Config) checkStaple(staple []byte, chains [][]*x509.Certificate) (err error) {
	if len(staple) == 0 {
		if c.RequireOCSP {
			return errors.New("the client has stapled no OCSP answer, for which it needs TLS 1.3")
		}
		return nil
	}
	for _, chain := range chains {
		if len(chain) < 2 {
			err = errors.New("the client's certificate is an authority's own")
			continue
		}
		_, err = revocation.CheckOCSP(staple, chain[0], chain[1], time.Now())
		if err == nil {
			return nil
		}
	}
	return err
}
