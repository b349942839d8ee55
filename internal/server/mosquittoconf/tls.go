package mosquittoconf

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/server/config"
)

func (c *converter) listenerTLS(s *section) (t listenerTLS) {
	t.ServerCert, t.ServerKey = c.file(s, "certfile"), c.file(s, "keyfile")
	required := c.flag(s, "require_certificate", false)
	if form, l := c.choice(s, "tls_keyform", "pem", "engine"); form != "pem" {
		c.refuse(l, noEngine)
	}
	if c.flag(s, "disable_client_cert_date_checks", false) {
		c.note(s.peek("disable_client_cert_date_checks"), "Shoal always checks the dates of a "+
			"client's certificate; renew those that have expired before the move")
	}
	if s.peek("certfile") == nil || s.peek("keyfile") == nil {
		for _, name := range []string{
			"certfile", "keyfile", "cafile", "capath", "crlfile", "ciphers", "ciphers_tls1.3",
			"tls_version", "require_certificate",
		} {
			if l := s.take(name); l != nil && (name != "require_certificate" || required) {
				c.refuse(l, "the listener has no TLS without certfile and keyfile; add both, or "+
					"remove the line")
			}
		}
		return t
	}
	if required {
		t.CACert = c.authorities(s, "cafile", "capath")
		if s.peek("cafile") == nil && s.peek("capath") == nil {
			c.refuse(s.peek("require_certificate"), "it needs cafile or capath; add one")
		}
		if crl := c.file(s, "crlfile"); crl != "" {
			t.CRL = []string{crl}
		}
	} else {
		c.noteWithoutCertificates(s)
	}
	if version, l := c.choice(s, "tls_version", "tlsv1.2", "tlsv1.3", "tlsv1.1"); l != nil {
		t.MinVersion = strings.TrimPrefix(version, "tlsv")
	}
	if l := s.take("ciphers"); l != nil && t.MinVersion != "1.3" {
		t.CipherSuites = c.cipherSuites(l)
	}
	if l := s.take("ciphers_tls1.3"); l != nil {
		c.note(l, "the suites of TLS 1.3 cannot be chosen: clients may use AES-GCM and ChaCha20")
	}
	return t
}

func (c *converter) noteWithoutCertificates(s *section) {
	if l := s.take("cafile"); l != nil {
		c.note(l, "clients need no certificate here; if it has the intermediate certificates of "+
			"certfile, append them to that file")
	}
	for _, name := range []string{"capath", "crlfile"} {
		if l := s.take(name); l != nil {
			c.note(l, "it has no effect without require_certificate true, as in mosquitto")
		}
	}
}

// suiteName matches the name of one suite, and none of OpenSSL's expressions such as HIGH or !MD5.
var suiteName = regexp.MustCompile(`^[A-Z0-9]+(-[A-Z0-9]+)+$`)

// cipherSuites returns those suites of a list that Shoal has.
func (c *converter) cipherSuites(l *line) (suites []string) {
	var missing []string
	for name := range strings.FieldsFuncSeq(l.value, func(r rune) bool {
		return strings.ContainsRune(":, ", r)
	}) {
		t := config.TLS{CipherSuites: []string{name}}
		switch _, _, ids := t.Handshake(); {
		case len(ids) > 0:
			suites = append(suites, name)
		case suiteName.MatchString(name):
			missing = append(missing, name)
		default:
			c.refuse(l, "Shoal does not know the expressions of OpenSSL; write the list that "+
				"\"openssl ciphers\" prints for it")
			return nil
		}
	}
	if len(suites) == 0 {
		c.refuse(l, "Shoal has none of these suites; add one such as ECDHE-RSA-AES128-GCM-SHA256")
	} else if len(missing) > 0 {
		c.note(l, "clients must use another suite than %s", strings.Join(missing, ", "))
	}
	return suites
}

// hashedName matches the files that OpenSSL trusts in a directory of certificates.
var hashedName = regexp.MustCompile(`^[0-9a-f]{8}\.\d+$`)

// authorities returns one file with the certificates of a file and a directory, or "".
func (c *converter) authorities(s *section, fileName, dirName string) string {
	file, dir := c.file(s, fileName), c.file(s, dirName)
	if dir == "" {
		return file
	}
	l := s.peek(dirName)
	all, err := bundle(file, dir)
	if err != nil {
		c.refuse(l, "%v", err)
	} else if len(all) == 0 {
		c.refuse(l, "it has no certificate; run \"openssl rehash\" for it")
	}
	name := "authorities-" + strconv.Itoa(len(c.Files)+1) + ".pem"
	c.Files[name] = all
	c.note(l, "its certificates are copied to %s; make later changes there", name)
	return filepath.Join(c.Dir, name)
}

// bundle returns the contents of a file, which may be "", and of the certificates in a directory.
func bundle(file, dir string) (all []byte, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	var paths []string
	if file != "" {
		paths = append(paths, file)
	}
	for _, e := range entries {
		if hashedName.MatchString(e.Name()) {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	for _, path := range paths {
		text, err := textfile.Read(path)
		if err != nil {
			return nil, err
		}
		all = append(all, text+"\n"...)
	}
	return all, nil
}
