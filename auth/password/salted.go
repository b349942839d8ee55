package password

import "strings"

// parseSalted parses a digest of the password and a salt, which may be empty. The files that such
// digests come from do not say which of the two is first, so both are tried.
func parseSalted(scheme string, parts []string) (*Hash, error) {
	if len(parts) != 2 {
		return nil, malformed("%s has the parts salt and hash", scheme)
	}
	digest, _ := Format{Algorithm: Algorithm(strings.TrimPrefix(scheme, "salted-"))}.digest()
	salt, saltOK := decode64(parts[0])
	want, wantOK := decode64(parts[1])
	if size := digest().Size(); !saltOK || !wantOK || len(want) != size {
		return nil, malformed("%s: it is not a salt and %d bytes in base64", scheme, size)
	}
	sum := func(first, second []byte) []byte {
		h := digest()
		_, _ = h.Write(first) // never fails, like the next call
		_, _ = h.Write(second)
		return h.Sum(nil)
	}
	return &Hash{scheme: scheme, verify: func(password []byte) bool {
		before, behind := equal(sum(salt, password), want), equal(sum(password, salt), want)
		return before || behind
	}}, nil
}
