package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/shoalmq/shoal/internal/transport/revocation"
)

// versions has the configuration with and without an OCSP response, because the response may expire
// at any time.
type versions struct {
	plain, stapled *tls.Config
	until          time.Time // the expiry time of stapled
}

func (v *versions) now() *tls.Config {
	if v.stapled != nil && time.Now().Before(v.until) {
		return v.stapled
	}
	return v.plain
}

// staple adds the configuration with the OCSP response, unless the response has expired.
func (f *Files) staple(v *versions) error {
	if f.OCSP == "" {
		return nil
	}
	answer, err := os.ReadFile(f.OCSP)
	if err != nil {
		return err
	}
	own := v.plain.Certificates[0]
	if len(own.Certificate) < 2 {
		return fmt.Errorf("%s must have the certificate of its authority, too, for %s",
			f.Cert, f.OCSP)
	}
	var chain [2]*x509.Certificate
	for i := range chain {
		chain[i], err = x509.ParseCertificate(own.Certificate[i])
		if err != nil {
			return fmt.Errorf("%s: %w", f.Cert, err)
		}
	}
	until, err := revocation.CheckOCSP(answer, chain[0], chain[1], time.Now())
	if errors.Is(err, revocation.ErrOutOfDate) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("%s: %w", f.OCSP, err)
	}
	own.OCSPStaple = answer
	v.stapled = v.plain.Clone()
	v.until = until
	v.stapled.Certificates = slices.Clone(v.plain.Certificates)
	v.stapled.Certificates[0] = own
	return nil
}
