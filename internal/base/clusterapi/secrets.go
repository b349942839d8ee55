package clusterapi

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"unicode"
)

// NoSecret stands for plain text in a list of secrets. Alone, it says that a cluster is meant to be
// open. Beside a secret, it lets an open cluster get its first one.
const NoSecret = "none"

// HasNoSecret reports whether a list has no secret but NoSecret.
func HasNoSecret(list []string) bool {
	return !slices.ContainsFunc(list, func(s string) bool { return s != NoSecret })
}

// The limits of a list of secrets.
const (
	minLength = 32
	maxLength = 1024
	maxCount  = 8
)

// NewSecret returns a secret of 256 random bits.
func NewSecret() string {
	for {
		b := make([]byte, 32)
		_, _ = rand.Read(b) // it never fails
		if s := hex.EncodeToString(b); weakness(s) == "" {
			return s
		}
	}
}

// SplitSecrets returns the secrets in the text of a file or a variable, which has white space or
// commas between them.
func SplitSecrets(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}

// CheckSecret returns an error if a list is empty, or has a weak secret. The error contains no
// secret.
func CheckSecret(list []string) error {
	const remedy = `"shoalctl secret" or "openssl rand -hex 32" makes one`
	if len(list) > maxCount {
		return fmt.Errorf("there are %d secrets; keep at most %d", len(list), maxCount)
	}
	if len(list) == 0 {
		return errors.New("there is no secret; " + remedy)
	}
	for i, s := range list {
		why := weakness(s)
		switch {
		case s == NoSecret || why == "":
		case len(list) == 1:
			return fmt.Errorf("the secret %s; %s", why, remedy)
		default:
			return fmt.Errorf("secret %d of %d %s; %s", i+1, len(list), why, remedy)
		}
	}
	return nil
}

// weakness says why s is not a secret, or returns "". Whoever can reach a node can try guesses
// without asking it again, so a secret must be random. No test can prove that. These recognise what
// people type, and almost never refuse 128 random bits in hex or base32, or 192 in base64.
func weakness(s string) string {
	switch {
	case s == "":
		return "is empty"
	case strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' || r == ',' }):
		return "has a space, a comma, or a character that is not printable ASCII"
	case len(s) < minLength:
		return fmt.Sprintf("is too weak: it has %d characters, and needs %d", len(s), minLength)
	case len(s) > maxLength:
		return fmt.Sprintf("has more than %d characters", maxLength)
	case hasPattern(s):
		return "is too weak: it has repetitions or sequences"
	case hasWords(s):
		return "is too weak: it looks like words or a number, not like random characters"
	}
	return ""
}

// hasPattern reports whether s has few different characters, has a part twice, or has a run of the
// alphabet or the keyboard.
func hasPattern(s string) bool {
	const (
		part = 10
		runs = "01234567890123456789abcdefghijklmnopqrstuvwxyz 9876543210 " +
			"qwertyuiopasdfghjklzxcvbnm"
	)
	if len(slices.Compact(slices.Sorted(slices.Values([]byte(s))))) < 8 {
		return true
	}
	s = strings.ToLower(s)
	for i := range len(s) - part + 1 {
		if p := s[i : i+part]; strings.Contains(s[i+1:], p) || strings.Contains(runs, p) {
			return true
		}
	}
	return false
}

// hasWords reports whether s has a word of placeholders, or changes too seldom between small
// letters, capitals and digits.
func hasWords(s string) bool {
	lower := strings.ToLower(s)
	if slices.ContainsFunc([]string{
		"secret", "passw", "phrase", "change", "replace", "example", "cluster", "broker",
	}, func(word string) bool { return strings.Contains(lower, word) }) {
		return true
	}
	if isBase32(s) {
		return looksLikeLanguage(lower)
	}
	changes := 0
	var last *unicode.RangeTable
	for _, r := range s {
		for _, class := range []*unicode.RangeTable{unicode.Lower, unicode.Upper, unicode.Digit} {
			if unicode.Is(class, r) && class != last {
				changes, last = changes+1, class
			}
		}
	}
	isHex := strings.Trim(lower, "0123456789abcdef-") == ""
	return changes < 2 || changes < 8 && !isHex
}

// isBase32 reports whether s has only the characters of base32, in one case. Only one in five of
// them is a digit, so a random text of that kind seldom changes between letters and digits.
func isBase32(s string) bool {
	s = strings.TrimRight(s, "=")
	isOneCase := s == strings.ToLower(s) || s == strings.ToUpper(s)
	return isOneCase && strings.Trim(strings.ToLower(s), "abcdefghijklmnopqrstuvwxyz234567") == "" &&
		strings.Trim(strings.ToLower(s), "abcdef234567") != ""
}

// looksLikeLanguage reports whether a text in base32 is far more likely to be words than random. It
// adds up, for each character, by how much that is more frequent in words, as a logarithm.
func looksLikeLanguage(lower string) bool {
	const frequent, middling = "etaoinsrhl", "dcumpfgwyb"
	score := 0.0
	for _, r := range strings.TrimRight(lower, "=") {
		switch {
		case strings.ContainsRune(frequent, r):
			score += math.Log(0.72 / (10.0 / 32))
		case strings.ContainsRune(middling, r):
			score += math.Log(0.23 / (10.0 / 32))
		default:
			score += math.Log(0.05 / (12.0 / 32))
		}
	}
	// A random text reaches a score of x with a probability of at most e to the power of -x, and
	// in fact far less often.
	return score > 4
}
