package password

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"strings"
)

// Hash is a parsed password hash. It may be used concurrently.
type Hash struct {
	scheme string
	slow   bool
	verify func(password []byte) bool
}

// Verify reports whether password is correct. If the hash is Slow, it uses a processor for a
// considerable time; use a [Limiter] then. Empty passwords are never correct.
func (h *Hash) Verify(password []byte) bool { return len(password) > 0 && h.verify(password) }

// Scheme returns the name of the algorithm for logs, such as "argon2id" or "sha256".
func (h *Hash) Scheme() string { return h.scheme }

// Slow reports whether the algorithm is slow by design.
func (h *Hash) Slow() bool { return h.slow }

// String returns the Scheme, so that the hash itself does not appear in logs.
func (h *Hash) String() string { return "a hash by " + h.scheme }

// GoString returns the same as String.
func (h *Hash) GoString() string { return h.String() }

// ErrMalformed matches the errors for invalid hashes.
var ErrMalformed = errors.New("password: malformed hash")

func malformed(format string, args ...any) error {
	return fmt.Errorf("%w: %s", ErrMalformed, fmt.Sprintf(format, args...))
}

const (
	longestStored = 4096
	// shortestKey is the minimum length of a digest in bytes. A shorter digest could be guessed,
	// and an empty one would match everything.
	shortestKey = 16
	longestKey  = 512
	longestSalt = 1024
)

// Parse parses a hash in one of the formats in the package documentation. The errors wrap
// [ErrMalformed] and do not contain the hash.
func Parse(stored string) (*Hash, error) {
	if len(stored) > longestStored {
		return nil, malformed("it has %d bytes; at most %d are read", len(stored), longestStored)
	}
	if rest, ok := strings.CutPrefix(stored, scramPrefix); ok {
		return parseSCRAM(rest)
	}
	parts := strings.Split(stored, "$")
	if len(parts) < 3 || parts[0] != "" {
		return nil, malformed("it does not start with $scheme$; for hashes that do not, set a format")
	}
	switch scheme := parts[1]; scheme {
	case "argon2id", "argon2i":
		return parseArgon2(scheme, parts[2:])
	case "2a", "2b", "2y":
		return parseBcrypt(stored)
	case "scrypt":
		return parseScrypt(parts[2:])
	case "pbkdf2", "pbkdf2-sha1", "pbkdf2-sha256", "pbkdf2-sha512":
		return parsePBKDF2(scheme, parts[2:])
	case "salted-md5", "salted-sha1", "salted-sha256", "salted-sha512":
		return parseSalted(scheme, parts[2:])
	case "7":
		return parseMosquitto(parts[2:])
	case "6":
		return parseMosquittoOld(parts[2:])
	}
	return nil, malformed("its scheme is unknown; argon2id, argon2i, bcrypt, scrypt, pbkdf2 and " +
		"mosquitto's are known")
}

// equal compares two texts in a time that does not depend on their contents.
func equal(a, b []byte) bool { return subtle.ConstantTimeCompare(a, b) == 1 }

// compareKey is the key of the HMACs with which texts of different lengths are compared. Otherwise
// the duration would reveal the length.
var compareKey = []byte(rand.Text())

func equalText(a, b []byte) bool {
	digest := func(text []byte) []byte {
		h := hmac.New(sha256.New, compareKey)
		_, _ = h.Write(text) // never fails
		return h.Sum(nil)
	}
	return hmac.Equal(digest(a), digest(b))
}
