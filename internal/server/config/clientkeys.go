package config

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/textfile"
)

// ClientTLS has the TLS settings of a connection that the program opens.
type ClientTLS struct {
	TLSCA   string `key:"tls-ca" empty:"refused" is:"path" doc:"certificates of the authorities that sign the server's certificate (default: the system's trusted authorities)"`
	TLSCert string `key:"tls-cert" empty:"literal" is:"path" doc:"client certificate for the server"`
	TLSKey  string `key:"tls-key" empty:"literal" is:"path" doc:"key of the certificate"`
}

func (t *ClientTLS) validate(v *validator) {
	v.pair("tls-cert", t.TLSCert, "tls-key", t.TLSKey)
	v.clientTLS("", t.TLSCert, t.TLSKey, t.TLSCA)
}

// tlsKey returns a key that is set and needs TLS, or "".
func (*ClientTLS) tlsKey(v *validator) string { return v.firstSet("tls-ca", "tls-cert") }

// RequestHeaders has the headers of the HTTP requests that the program sends.
type RequestHeaders struct {
	Headers     []string `key:"headers" empty:"literal" is:"secret" doc:"additional headers of each request, such as Authorization: Bearer ${TOKEN}"`
	HeadersFile string   `key:"headers-file" empty:"literal" is:"path" doc:"file with more headers, one on each line"`
}

func (w *RequestHeaders) validate(v *validator) {
	for i, line := range w.Headers {
		v.header("headers", fmt.Sprint("header ", i+1), line)
	}
	w.readHeaders(v)
}

// readHeaders adds the lines of HeadersFile to Headers.
func (w *RequestHeaders) readHeaders(v *validator) {
	if w.HeadersFile == "" {
		return
	}
	text, err := textfile.Read(w.HeadersFile)
	if err != nil {
		v.bad("headers-file", "%v", err)
		return
	}
	before := len(w.Headers)
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' {
			v.header("headers-file", fmt.Sprintf("%s:%d", w.HeadersFile, i+1), line)
			w.Headers = append(w.Headers, line)
		}
	}
	if len(w.Headers) == before {
		v.bad("headers-file", "%s has no header; fill it, or remove the key", w.HeadersFile)
	}
}

// ownHeaders has the headers that the program sets.
var ownHeaders = []string{
	"Content-Type", "Content-Length", "Host", "Shoal-Bridge", "Shoal-Batch", "Shoal-Signature",
}

var headerName = regexp.MustCompile("^[\\w!#$%&'*+.^`|~-]+$")

// header checks a line with a header, without showing it.
func (v *validator) header(path, where, line string) {
	switch name, value := cutHeader(line); {
	case !strings.Contains(line, ":") || !headerName.MatchString(name) ||
		strings.ContainsAny(value, "\r\n\x00"):
		v.bad(path, `%s is not of the form "Name: value"`, where)
	case slices.Contains(ownHeaders, name):
		v.bad(path, "%s: the program sets %s itself; remove it", where, name)
	case value == "":
		v.bad(path, "%s has no value; give it one, or remove it", where)
	}
}

func cutHeader(line string) (name, value string) {
	name, value, _ = strings.Cut(line, ":")
	return http.CanonicalHeaderKey(strings.TrimSpace(name)), strings.TrimSpace(value)
}

// Header returns Headers as an http.Header.
func (w *RequestHeaders) Header() http.Header {
	h := make(http.Header)
	for _, line := range w.Headers {
		h.Add(cutHeader(line))
	}
	return h
}
