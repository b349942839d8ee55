// Package revocation says whether certificates are revoked: by revocation lists, and by OCSP
// answers that come with them. It reads no files and fetches nothing.
package revocation

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"slices"
	"sync"
	"time"
)

// Lists are revocation lists. They may be used concurrently.
type Lists []*list

// list is one revocation list. It belongs to the authority that has signed it.
type list struct {
	path    string
	crl     *x509.RevocationList
	revoked map[string]bool // serial numbers

	mu     sync.Mutex // guards signed
	signed map[string]bool
}

// mostIssuers is the maximum number of authorities for which a list caches whether it belongs to
// them.
const mostIssuers = 1000

// signedBy reports whether the authority has signed the list.
func (l *list) signedBy(issuer *x509.Certificate) bool {
	if !bytes.Equal(l.crl.RawIssuer, issuer.RawSubject) {
		return false
	}
	key := string(issuer.Raw)
	l.mu.Lock()
	ok, known := l.signed[key]
	l.mu.Unlock()
	if known {
		return ok
	}
	ok = l.crl.CheckSignatureFrom(issuer) == nil
	l.mu.Lock()
	if len(l.signed) < mostIssuers {
		l.signed[key] = ok
	}
	l.mu.Unlock()
	return ok
}

// current returns an error if the list has expired.
func (l *list) current() error {
	if due := l.crl.NextUpdate; !due.IsZero() && time.Now().After(due) {
		return fmt.Errorf("the list is out of date since %s; get a newer one",
			due.Format(time.RFC3339))
	}
	return nil
}

// CheckFor returns why lists are of no use for what these authorities sign.
func (all Lists) CheckFor(authorities []*x509.Certificate) error {
	for _, l := range all {
		if err := l.current(); err != nil {
			return err
		}
		if !slices.ContainsFunc(authorities, l.signedBy) {
			return fmt.Errorf("the list of %s is signed by none of the authorities for clients",
				l.crl.Issuer)
		}
	}
	return nil
}

// Policy says what happens to certificates that no current list covers.
type Policy struct {
	Require bool // refuse certificates of authorities for which there is no list
	Old     bool // use lists also after their Next Update
}

// Check returns why every chain has a certificate that is revoked, or may be; nil if one has
// none.
func (all Lists) Check(chains [][]*x509.Certificate, p Policy) (err error) {
	for _, chain := range chains {
		err = all.checkChain(chain, p)
		if err == nil {
			return nil
		}
	}
	return err
}

func (all Lists) checkChain(chain []*x509.Certificate, p Policy) error {
	for i := range len(chain) - 1 {
		if err := all.checkOne(chain[i], chain[i+1], p); err != nil {
			return err
		}
	}
	return nil
}

func (all Lists) checkOne(c, issuer *x509.Certificate, p Policy) error {
	found := false
	for _, one := range all {
		if !one.signedBy(issuer) {
			continue
		}
		found = true
		if one.revoked[c.SerialNumber.String()] {
			return fmt.Errorf("certificate %s is revoked by %s", c.SerialNumber, one.path)
		}
		if err := one.current(); err != nil && !p.Old {
			return fmt.Errorf("%s: %w", one.path, err)
		}
	}
	if !found && p.Require {
		return fmt.Errorf("there is no revocation list of %s", issuer.Subject)
	}
	return nil
}

// Parse reads one list in DER, or any number in PEM. path is where they are from, for errors.
func Parse(path string, data []byte) (all Lists, err error) {
	ders := [][]byte{data}
	if block, _ := pem.Decode(data); block != nil {
		ders = nil
		for rest := data; ; {
			block, rest = pem.Decode(rest)
			if block == nil {
				break
			}
			if block.Type != "X509 CRL" {
				return nil, fmt.Errorf("it has a PEM block %s; it must be X509 CRL", block.Type)
			}
			ders = append(ders, block.Bytes)
		}
	}
	for _, der := range ders {
		crl, err := parseList(der)
		if err != nil {
			return nil, fmt.Errorf("this is no revocation list: %w", err)
		}
		one := &list{
			path: path, crl: crl, signed: make(map[string]bool),
			revoked: make(map[string]bool, len(crl.RevokedCertificateEntries)),
		}
		for i := range crl.RevokedCertificateEntries {
			one.revoke(crl.RevokedCertificateEntries[i].SerialNumber)
		}
		all = append(all, one)
	}
	return all, nil
}

func (l *list) revoke(serial *big.Int) { l.revoked[serial.String()] = true }
