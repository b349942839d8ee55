package scram

import (
	"cmp"
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"github.com/xdg-go/stringprep"

	"github.com/shoalmq/shoal"
)

const (
	// DefaultIterations is the default number of iterations for new keys. It is the minimum
	// that RFC 7677 allows.
	DefaultIterations = 4096
	// maxIterations limits the work that a client must do.
	maxIterations = 10_000_000

	saltSize = 16
	maxSalt  = 1024
)

// Keys is what the server stores instead of a password. With Keys one can verify a client, but
// not log in as the client.
type Keys struct {
	Salt       []byte
	Iterations int
	StoredKey  [sha256.Size]byte
	ServerKey  [sha256.Size]byte

	// These are of the user, if the keys are from Stored.
	tenant   string
	limits   *shoal.ClientLimits
	networks []netip.Prefix
}

// NewKeys returns the keys of a password with a new random salt. If iterations is 0,
// [DefaultIterations] is used. A higher number makes it more expensive to guess passwords from
// stolen keys, but also for the client to log in.
func NewKeys(password string, iterations int) (Keys, error) {
	salt := make([]byte, saltSize)
	_, _ = rand.Read(salt) // never fails
	iterations = cmp.Or(iterations, DefaultIterations)
	return DeriveKeys(password, salt, iterations)
}

// DeriveKeys returns the keys of a password for a given salt.
func DeriveKeys(password string, salt []byte, iterations int) (Keys, error) {
	k := Keys{Salt: append([]byte(nil), salt...), Iterations: iterations}
	if err := k.check(); err != nil {
		return Keys{}, err
	}
	prepared, err := prepare(password)
	if err != nil {
		return Keys{}, fmt.Errorf("scram: password: %w", err)
	}
	salted, err := pbkdf2.Key(sha256.New, prepared, k.Salt, iterations, sha256.Size)
	if err != nil {
		return Keys{}, fmt.Errorf("scram: hash the password: %w", err)
	}
	k.StoredKey = sha256.Sum256(mac(salted, "Client Key"))
	copy(k.ServerKey[:], mac(salted, "Server Key"))
	return k, nil
}

func (k *Keys) check() error {
	if k.Iterations < DefaultIterations || k.Iterations > maxIterations {
		return fmt.Errorf("scram: %d iterations; from %d to %d are possible", k.Iterations,
			DefaultIterations, maxIterations)
	}
	if len(k.Salt) == 0 || len(k.Salt) > maxSalt {
		return fmt.Errorf("scram: a salt of %d bytes; from 1 to %d are possible, and 16 usual",
			len(k.Salt), maxSalt)
	}
	return nil
}

func mac(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	_, _ = h.Write([]byte(text)) // never fails
	return h.Sum(nil)
}

// String returns the keys in the format of PostgreSQL and RFC 5803, for storage:
// SCRAM-SHA-256$iterations:salt$StoredKey:ServerKey.
func (k Keys) String() string {
	return fmt.Sprintf("%s$%d:%s$%s:%s", Method, k.Iterations,
		base64.StdEncoding.EncodeToString(k.Salt),
		base64.StdEncoding.EncodeToString(k.StoredKey[:]),
		base64.StdEncoding.EncodeToString(k.ServerKey[:]))
}

// MarshalText implements encoding.TextMarshaler. It returns the same as String.
func (k Keys) MarshalText() ([]byte, error) { return []byte(k.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler. It parses the format of String.
func (k *Keys) UnmarshalText(text []byte) error {
	got, err := ParseKeys(string(text))
	if err == nil {
		*k = got
	}
	return err
}

// ParseKeys parses the format of [Keys.String]. The errors do not contain the keys.
func ParseKeys(s string) (Keys, error) {
	malformed := func(what string) (Keys, error) {
		return Keys{}, errors.New("scram: keys must be " + Method +
			"$iterations:salt$StoredKey:ServerKey: " + what)
	}
	rest, ok := strings.CutPrefix(s, Method+"$")
	if !ok {
		return malformed("they do not start with that prefix")
	}
	work, keys, ok := strings.Cut(rest, "$")
	iterations, salt, ok2 := strings.Cut(work, ":")
	stored, server, ok3 := strings.Cut(keys, ":")
	if !ok || !ok2 || !ok3 {
		return malformed("a part is missing")
	}
	var k Keys
	var err error
	k.Iterations, err = strconv.Atoi(iterations)
	if err != nil {
		return malformed("iterations is not a number")
	}
	k.Salt, err = decode64(salt)
	if err != nil {
		return malformed("salt is not base64")
	}
	for _, part := range []struct {
		name, text string
		to         []byte
	}{{"StoredKey", stored, k.StoredKey[:]}, {"ServerKey", server, k.ServerKey[:]}} {
		b, err := decode64(part.text)
		if err != nil || len(b) != sha256.Size {
			return malformed(part.name + " is not 32 bytes in base64")
		}
		copy(part.to, b)
	}
	return k, k.check()
}

func decode64(s string) ([]byte, error) {
	if strings.ContainsAny(s, "\r\n") { // the decoder would ignore them
		return nil, errors.New("line break in base64")
	}
	return base64.StdEncoding.Strict().DecodeString(s)
}

// prepare prepares a user name or a password with SASLprep.
func prepare(s string) (string, error) {
	if s == "" {
		return "", errors.New("must not be empty")
	}
	p, err := stringprep.SASLprep.Prepare(s)
	if err != nil {
		return "", errors.New("has a character that SASLprep (RFC 4013) prohibits, or mixes directions of writing")
	}
	if p == "" {
		return "", errors.New("has nothing left after SASLprep (RFC 4013)")
	}
	return p, nil
}
