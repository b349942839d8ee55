package builtin

import (
	"context"
	"crypto/rand"
	"crypto/sha512"
	"encoding/base64"
	"math"

	"github.com/shoalmq/shoal/auth/password"
)

// generate returns a random password. It starts with a letter, so that it is text in a spreadsheet.
func generate() string { return "P" + rand.Text() }

// fastHash returns the hash of a random password, in the format "$6$" of mosquitto_passwd.
func fastHash(secret string) string {
	var salt [12]byte
	_, _ = rand.Read(salt[:]) // never fails
	sum := sha512.Sum512(append([]byte(secret), salt[:]...))
	return "$6$" + base64.StdEncoding.EncodeToString(salt[:]) + "$" +
		base64.StdEncoding.EncodeToString(sum[:])
}

// slowHash returns the hash of a chosen password. That is old, which may be empty, if it is a
// hash of the same password: another hash would disconnect the clients of the user.
func (u *Users) slowHash(ctx context.Context, secret, old string) (string, error) {
	select {
	case u.hashing <- struct{}{}:
		defer func() { <-u.hashing }()
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
	if isHashOf(old, secret) {
		return old, nil
	}
	return password.Make(password.Argon2id, []byte(secret))
}

func isHashOf(hash, secret string) bool {
	h, err := password.Parse(hash)
	return err == nil && h.Verify([]byte(secret))
}

func (u *Users) hashOrGenerate(ctx context.Context, chosen string,
) (hash, generated string, err error) {
	switch {
	case chosen == "":
		generated = generate()
		return fastHash(generated), generated, nil
	case len(chosen) > math.MaxUint16:
		return "", "", invalidf("the password has more than the 65,535 bytes that MQTT allows")
	}
	hash, err = u.slowHash(ctx, chosen, "")
	return hash, "", err
}
