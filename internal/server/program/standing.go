package program

import (
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/shoalmq/shoal"
	brokeraccess "github.com/shoalmq/shoal/internal/broker/access"
)

// Clients that no source verifies all count as one user. Two kinds of them are still told apart,
// so that they cannot take or block the sessions of others: those with a certificate on a server
// without users, and guests.

type standing = brokeraccess.Standing

// Standing tells the broker what is known of a client that no source has verified.
func (a *admission) Standing() standing { return a.standing }

// localOwner owns the sessions of the clients without a certificate that are admitted only because
// they are on this machine.
var localOwner = ownerName("local", "")

// standingOf returns the standing of a client that s has accepted on the listener e.
func (a *access) standingOf(s *userSource, e entry, c *shoal.Credentials) standing {
	if s.Verifies() {
		return standing{}
	}
	st := standing{IsAnonymous: true, IsGuest: e.Sources[0] != s.Name}
	switch certificate := certificateOf(c); {
	case !a.open:
	case certificate != nil:
		st.Owner = ownerName("certificate", holderOf(certificate))
	case e.IsLocalOnly && a.verifiesCertificates:
		st.Owner = localOwner
	}
	return st
}

func ownerName(kind, name string) string {
	p := brokeraccess.Principal{Name: name, Realm: &brokeraccess.Realm{Name: kind}}
	return p.StoredName()
}

// certificateOf returns the client's certificate if the listener has verified it, or nil.
func certificateOf(c *shoal.Credentials) *x509.Certificate {
	if c.TLS == nil || len(c.TLS.VerifiedChains) == 0 {
		return nil
	}
	return c.TLS.VerifiedChains[0][0]
}

// holderOf names the holder of a certificate by what a renewal keeps: its subject, and without a
// Common Name also its alternative names. A certificate without any name is known by its key.
func holderOf(c *x509.Certificate) string {
	subject := c.Subject.String()
	if c.Subject.CommonName != "" {
		return subject
	}
	names := slices.Concat(c.DNSNames, c.EmailAddresses)
	for _, uri := range c.URIs {
		names = append(names, uri.String())
	}
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	if subject == "" && len(names) == 0 {
		return fmt.Sprintf("key %x", sha256.Sum256(c.RawSubjectPublicKeyInfo))
	}
	slices.Sort(names)
	return fmt.Sprintf("%s%v", subject, names)
}
