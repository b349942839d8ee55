// Package redact removes passwords, hashes and tokens from text for errors and logs.
package redact

import (
	"log/slog"
	"regexp"
	"strings"
)

const hidden = "xxxxx"

var (
	scheme    = regexp.MustCompile(`^[a-zA-Z][a-zA-Z0-9+.-]*://`)
	parameter = regexp.MustCompile(`(?i)([?&][^=&]*(?:pass|secret|token|key|sig|code|auth)[^=&]*=)[^&]*`)
)

// URL hides the credentials in a URL, and the parameters whose names suggest a secret. It does not
// parse the URL, because a password with a slash or a number sign is what makes parsing fail.
func URL(text string) string {
	prefix := scheme.FindString(text)
	rest := parameter.ReplaceAllString(text[len(prefix):], "${1}"+hidden)
	if !strings.Contains(text, "@") {
		return prefix + rest
	}
	at := strings.LastIndexByte(rest, '@')
	if at < 0 { // it was in a hidden parameter, or that parameter is part of a password
		return prefix + hidden
	}
	user, _, hasPassword := strings.Cut(rest[:at], ":")
	if !hasPassword { // a user name alone is often a token
		return prefix + hidden + rest[at:]
	}
	return prefix + user + ":" + hidden + rest[at:]
}

// Word shortens a key or a value that was not understood to its start. A secret gets into such
// text by a missing space or a wrong indentation, as in "password:secret", and then follows a
// separator.
func Word(text string) string {
	if i := strings.IndexAny(text, ":=$"); i >= 0 && i+1 < len(text) {
		return text[:i+1] + "…"
	}
	return text
}

var (
	urlInText = regexp.MustCompile(`[a-zA-Z][a-zA-Z0-9+.-]*://[^\s"]*`)
	// plainPath matches the schemes whose paths name a database or a socket.
	plainPath = regexp.MustCompile(`^(?i:redis|mysql|postgres|unix|ldap|tcp|tls|mqtt|quic)`)
)

// Address is URL for those who need to know only which server is meant. It also hides the query,
// and a path that may be a secret, as that of a webhook. A text that is no URL, and has keys and
// values like a DSN, is hidden completely.
func Address(text string) string {
	prefix := scheme.FindString(text)
	if prefix == "" && strings.Contains(text, "=") {
		return hidden
	}
	rest := text[len(prefix):]
	if at := strings.LastIndexByte(rest, '@'); at >= 0 {
		if strings.ContainsAny(rest[:at], "/?#") { // the host may be before or after it
			return prefix + hidden
		}
		prefix = prefix + hidden + "@"
		rest = rest[at+1:]
	}
	ends := "/?#;"
	if plainPath.MatchString(prefix) {
		ends = "?#;"
	}
	if i := strings.IndexAny(rest, ends); i >= 0 && i+1 < len(rest) {
		rest = rest[:i+1] + hidden
	}
	return prefix + rest
}

// Text applies Address to the URLs in a text.
func Text(text string) string { return urlInText.ReplaceAllStringFunc(text, Address) }

// Masker is an optional interface of a slog.Handler, for a program that knows which values are
// secret.
type Masker interface {
	// Mask returns a text without these values.
	Mask(text string) string
}

// For returns a text without the values that the program of a handler knows to be secret.
func For(h slog.Handler, text string) string {
	if m, ok := h.(Masker); ok {
		return m.Mask(text)
	}
	return text
}
