package certs_test

import (
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/listen/certs"
)

func load(t *testing.T, f certs.Files) tls.Certificate {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(f.Cert, f.Key)
	require.NoError(t, err)
	return pair
}

// issue creates a certificate for a client, which an authority signs.
func issue(t *testing.T, authority tls.Certificate, serial int64) tls.Certificate {
	t.Helper()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(serial), NotBefore: time.Now().Add(-time.Hour),
		NotAfter: time.Now().Add(time.Hour), ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	own := load(t, write(t, t.TempDir(), "client"))
	der, err := x509.CreateCertificate(rand.Reader, template, authority.Leaf, own.Leaf.PublicKey,
		authority.PrivateKey)
	require.NoError(t, err)
	own.Certificate = [][]byte{der}
	own.Leaf = nil
	return own
}

func revoke(t *testing.T, path string, authority tls.Certificate, until time.Time, serials ...int64) {
	t.Helper()
	template := &x509.RevocationList{
		Number: big.NewInt(1), ThisUpdate: time.Now().Add(-time.Hour), NextUpdate: until,
	}
	for _, s := range serials {
		template.RevokedCertificateEntries = append(template.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: big.NewInt(s), RevocationTime: time.Now()})
	}
	der, err := x509.CreateRevocationList(rand.Reader, template, authority.Leaf,
		authority.PrivateKey.(crypto.Signer))
	require.NoError(t, err)
	content := pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der})
	require.NoError(t, os.WriteFile(path, content, 0o600))
}

// A client with a revoked certificate is refused as soon as the list was read.
func TestRevokedClientsAreRefused(t *testing.T) {
	ca := write(t, t.TempDir(), "authority")
	authority := load(t, ca)
	good, bad := issue(t, authority, 7), issue(t, authority, 8)
	files := write(t, t.TempDir(), "server")
	list := filepath.Join(t.TempDir(), "revoked.pem")
	files.ClientCA = ca.Cert
	files.CRLs = []string{list}
	later := time.Now().Add(time.Hour)
	revoke(t, list, authority, later)
	c, err := certs.Load(files)
	require.NoError(t, err)
	admitted := func(client tls.Certificate) bool {
		_, err := serverName(t, c.Config(), &tls.Config{
			InsecureSkipVerify: true, Certificates: []tls.Certificate{client},
		})
		return err == nil
	}
	require.True(t, admitted(good))
	require.True(t, admitted(bad))
	revoke(t, list, authority, later, 8)
	changed, err := c.Reload()
	require.NoError(t, err)
	require.True(t, changed)
	require.True(t, admitted(good))
	require.False(t, admitted(bad))

	revoke(t, list, authority, time.Now().Add(-time.Minute))
	_, err = c.Reload()
	require.ErrorContains(t, err, "out of date since")
	require.False(t, admitted(bad), "what was read before stays in force")
	stranger := load(t, write(t, t.TempDir(), "stranger"))
	revoke(t, list, stranger, later)
	_, err = c.Reload()
	require.ErrorContains(t, err, "signed by none of the authorities")
	require.NoError(t, os.WriteFile(list, []byte("x"), 0o600))
	_, err = c.Reload()
	require.ErrorContains(t, err, "this is no revocation list")
	files.ClientCA = ""
	_, err = certs.Load(files)
	require.ErrorContains(t, err, "no ClientCA")
}

// The server name that a client requests determines the certificate.
func TestServerNames(t *testing.T) {
	files := write(t, t.TempDir(), "first")
	other := write(t, t.TempDir(), "second")
	cert, err := os.ReadFile(other.Cert)
	require.NoError(t, err)
	key, err := os.ReadFile(other.Key)
	require.NoError(t, err)
	both := filepath.Join(t.TempDir(), "both.pem")
	require.NoError(t, os.WriteFile(both, append(cert, key...), 0o600))
	files.Others = []string{both}
	c, err := certs.Load(files)
	require.NoError(t, err)
	for asked, want := range map[string]string{
		"first": "first", "second": "second", "third": "first",
	} {
		name, err := serverName(t, c.Config(), &tls.Config{
			InsecureSkipVerify: true, ServerName: asked + ".example.org",
		})
		require.NoError(t, err)
		require.Equal(t, want, name)
	}
	files.Others = []string{other.Cert}
	_, err = certs.Load(files)
	require.ErrorContains(t, err, "which needs a certificate and its key")
}
