package certs

import (
	"crypto/rsa"
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/transport/listen"
)

// checkHandshake returns an error if the versions or the cipher suites cannot have the effect that
// they are set for.
func checkHandshake(c *tls.Config) error {
	if c.MaxVersion != 0 && c.MaxVersion < c.MinVersion {
		return fmt.Errorf("the highest version, %s, is below the lowest, %s",
			tls.VersionName(c.MaxVersion), tls.VersionName(c.MinVersion))
	}
	if len(c.CipherSuites) == 0 || c.MinVersion >= tls.VersionTLS13 {
		return nil
	}
	for _, id := range c.CipherSuites {
		needsRSA := strings.Contains(tls.CipherSuiteName(id), "_RSA_")
		if slices.ContainsFunc(c.Certificates, func(cert tls.Certificate) bool {
			_, isRSA := cert.PrivateKey.(*rsa.PrivateKey)
			return isRSA == needsRSA
		}) {
			return nil
		}
	}
	return errors.New("none of the cipher suites works with this kind of key: those with RSA in " +
		"their names need an RSA key, and those with ECDSA another one")
}

// LimitRecords returns a copy of config with which the broker's tls and wss listeners put at most
// size bytes into a TLS record. That is for devices whose buffer is smaller than 16 kB, and which
// do not say so. The minimum size is 64, and 0 sets no limit.
//
// With or without it, these listeners keep to a limit that a client asks for with the extension
// max_fragment_length or record_size_limit. The size 16384 turns that off. The listeners do not
// confirm the extension to the client. A TLS listener or an HTTP server that the application has
// made itself does not limit records.
//
// In TLS 1.3, the limit does not apply to the handshake, whose largest record has the certificates.
func LimitRecords(config *tls.Config, size int) *tls.Config {
	c := config.Clone()
	c.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		listen.LimitRecords(h.Conn, size)
		if config.GetConfigForClient == nil {
			return nil, nil //nolint:nilnil // this means c itself
		}
		return config.GetConfigForClient(h)
	}
	return c
}
