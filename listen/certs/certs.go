package certs

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/base/watch"
)

// Files are the names of the files for a listener's TLS configuration, and its versions and
// cipher suites. The format of the files is PEM, unless stated otherwise.
type Files struct {
	Cert, Key string
	// Others has files with further certificates, for clients that request another server name
	// (SNI). Each file contains a certificate and its key.
	Others []string
	// ClientCA is a file with the certificate authorities for client certificates. If it is
	// set, clients must present a valid certificate; otherwise they are not asked for one.
	ClientCA string
	// OptionalClientCert also accepts clients that present no certificate.
	OptionalClientCert bool
	// CRLs are files with certificate revocation lists of these authorities, in PEM or DER
	// format. Clients with a revoked certificate are refused. If the list of an authority has
	// expired, all its clients are refused. A list may have version 1 or 2.
	CRLs []string
	// OCSP is a file with an OCSP response for Cert in DER format, which the server staples to
	// the certificate while the response is valid. Cert must also contain the certificate of
	// the authority.
	OCSP string

	// MinVersion, MaxVersion and CipherSuites are those of [tls.Config]. By default clients need
	// TLS 1.2 or later, and a suite that package tls offers by default. Old modems may need one of
	// [tls.InsecureCipherSuites]; give them a listener of their own.
	MinVersion, MaxVersion uint16
	CipherSuites           []uint16
}

func (f *Files) paths() []string {
	all := slices.Concat([]string{f.Cert, f.Key, f.ClientCA, f.OCSP}, f.Others, f.CRLs)
	return slices.DeleteFunc(all, func(path string) bool { return path == "" })
}

// Certificates is a TLS configuration that was loaded from files. Create one with [Load]. All
// methods may be called concurrently.
type Certificates struct {
	files   Files
	current atomic.Pointer[versions]
	read    atomic.Value                  // string: the checksum of the files of current
	watcher atomic.Pointer[watch.Watcher] // nil unless Watch runs
}

// Load reads the files.
func Load(files Files) (*Certificates, error) {
	c := &Certificates{files: files}
	_, err := c.Reload()
	return c, err
}

// Config returns a configuration for listeners that always uses the files as of the last
// successful Reload.
func (c *Certificates) Config() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS12, // the result of GetConfigForClient replaces it
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			return c.Current(), nil
		},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			// Some listeners require GetCertificate.
			return &c.Current().Certificates[0], nil
		},
	}
}

// Current returns the current configuration, which must not be changed.
func (c *Certificates) Current() *tls.Config { return c.current.Load().now() }

// Reload reads the files again, and reports whether they have changed. If there is an error, the
// previous configuration remains in use. While [Certificates.Watch] runs, a file that is still
// being written is an error too.
func (c *Certificates) Reload() (changed bool, err error) {
	err = c.watcher.Load().Now(func(isWhole func() bool) (err error) {
		_, changed, err = c.reload(isWhole)
		return err
	})
	return changed, err
}

// reload is a watch.Reload that also returns the checksum of the files.
func (c *Certificates) reload(isWhole func() bool) (sum string, changed bool, err error) {
	var v *versions
	sum, err = c.files.checksum()
	if err == nil {
		v, err = c.load()
	}
	if !isWhole() {
		return sum, false, nil
	}
	if err != nil {
		return sum, false, err
	}
	c.current.Store(v)
	before := c.read.Swap(sum)
	return sum, before != nil && before != sum, nil
}

// load returns the configuration that the files have now.
func (c *Certificates) load() (*versions, error) {
	pair, err := textfile.ReadKeyPair(c.files.Cert, c.files.Key)
	if err != nil {
		return nil, fmt.Errorf("certs: %s and %s: %w", c.files.Cert, c.files.Key, err)
	}
	config := &tls.Config{ //nolint:gosec // the program may need old versions
		Certificates: []tls.Certificate{pair}, NextProtos: []string{"mqtt", "http/1.1"},
		MinVersion: cmp.Or(c.files.MinVersion, tls.VersionTLS12), MaxVersion: c.files.MaxVersion,
		CipherSuites: c.files.CipherSuites,
	}
	for _, path := range c.files.Others {
		other, err := textfile.ReadKeyPair(path, path)
		if err != nil {
			return nil, fmt.Errorf("certs: %s, which needs a certificate and its key: %w", path, err)
		}
		config.Certificates = append(config.Certificates, other)
	}
	if err := checkHandshake(config); err != nil {
		return nil, fmt.Errorf("certs: %s: %w", c.files.Cert, err)
	}
	if err := c.files.askClients(config); err != nil {
		return nil, fmt.Errorf("certs: %w", err)
	}
	v := &versions{plain: config}
	if err := c.files.staple(v); err != nil {
		return nil, fmt.Errorf("certs: %w", err)
	}
	return v, nil
}

// checksum returns a hash of the contents of all files.
func (f *Files) checksum() (string, error) {
	hash := sha256.New()
	for _, path := range f.paths() {
		data, err := os.ReadFile(path) //nolint:gosec // the operator has named the file
		if err != nil {
			return "", fmt.Errorf("certs: %w", err)
		}
		_, _ = fmt.Fprintf(hash, "%d:%s", len(data), data) // writing to a hash does not fail
	}
	return string(hash.Sum(nil)), nil
}

// Watch checks the files at the given interval until ctx ends, and reloads them when they have
// changed and their writers have finished. It logs errors once for each change.
func (c *Certificates) Watch(ctx context.Context, interval time.Duration, log *slog.Logger) {
	failed := ""
	w := watch.Start(c.files.paths(), interval, log, func(isWhole func() bool) error {
		sum, changed, err := c.reload(isWhole)
		switch {
		case err == nil:
			failed = ""
			if changed {
				log.Info("certificates renewed", "cert", c.files.Cert)
			}
		case err.Error()+sum != failed:
			failed = err.Error() + sum
			log.Error("certificates were not reloaded; the previous ones remain in use", "error", err)
		}
		return err
	})
	defer w.Close()
	c.watcher.Store(w)
	defer c.watcher.CompareAndSwap(w, nil)
	<-ctx.Done()
}
