package textfile

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"strings"
)

const pemBegin = "-----BEGIN "

// PEM returns the contents of a file in the form that package pem reads: decoded, and without
// indentation. A damaged block is an error, because package pem would skip it. Data without any
// block, such as DER, is returned as it is.
func PEM(path string, data []byte) ([]byte, error) {
	text := Decode(data)
	if !strings.Contains(text, pemBegin) {
		return data, nil
	}
	var clean bytes.Buffer
	line := 1
	for i, part := range strings.Split(text, pemBegin) {
		if i > 0 { // the first part is what precedes the first block
			start := clean.Len()
			clean.WriteString(pemBegin)
			for l := range strings.Lines(part) {
				clean.WriteString(strings.TrimSpace(l) + "\n")
			}
			if block, _ := pem.Decode(clean.Bytes()[start:]); block == nil {
				return nil, fmt.Errorf("%s:%d: the PEM block that starts here is damaged or "+
					"incomplete; copy it again", path, line)
			}
		}
		line += strings.Count(part, "\n")
	}
	return clean.Bytes(), nil
}

// ReadPEM returns the contents of a file, converted by [PEM].
func ReadPEM(path string) ([]byte, error) {
	data, err := ReadBytes(path)
	if err != nil {
		return nil, err
	}
	return PEM(path, data)
}

// ReadKeyPair reads a certificate chain and its key from PEM files.
func ReadKeyPair(certPath, keyPath string) (tls.Certificate, error) {
	cert, err := ReadPEM(certPath)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := ReadPEM(keyPath)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

// ReadAuthorities reads the certificates in a PEM file. There must be at least one.
func ReadAuthorities(path string) (*x509.CertPool, []*x509.Certificate, error) {
	rest, err := ReadPEM(path)
	if err != nil {
		return nil, nil, err
	}
	pool := x509.NewCertPool()
	var all []*x509.Certificate
	for {
		var block *pem.Block
		block, rest = pem.Decode(rest)
		if block == nil {
			break
		}
		if block.Type != "CERTIFICATE" {
			continue
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, nil, fmt.Errorf("%s: certificate %d: %w", path, len(all)+1, err)
		}
		pool.AddCert(cert)
		all = append(all, cert)
	}
	if len(all) == 0 {
		return nil, nil, fmt.Errorf("%s has no certificate in PEM format", path)
	}
	return pool, all, nil
}
