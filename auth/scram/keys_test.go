package scram

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// rfcKeys returns the keys in the example of RFC 7677, section 3.
func rfcKeys(t testing.TB) Keys {
	t.Helper()
	salt, err := base64.StdEncoding.DecodeString("W22ZaJ0SNY7soEsUEjb6gQ==")
	require.NoError(t, err)
	k, err := DeriveKeys("pencil", salt, 4096)
	require.NoError(t, err)
	return k
}

// TestKeysText parses and formats keys in the format that PostgreSQL also uses.
func TestKeysText(t *testing.T) {
	k := rfcKeys(t)
	const want = "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU="
	require.Equal(t, want, k.String())
	var got Keys
	require.NoError(t, got.UnmarshalText([]byte(want)))
	require.Equal(t, k, got)
	text, err := got.MarshalText()
	require.NoError(t, err)
	require.Equal(t, want, string(text))
	for broken, reason := range map[string]string{
		"":                                                       "start",
		"SCRAM-SHA-1$4096:YQ==$YQ==:YQ==":                        "start",
		"SCRAM-SHA-256$4096:YQ==":                                "missing",
		"SCRAM-SHA-256$4096$YQ==:YQ==":                           "missing",
		"SCRAM-SHA-256$4096:YQ==$YQ==":                           "missing",
		"SCRAM-SHA-256$many:YQ==$YQ==:YQ==":                      "number",
		"SCRAM-SHA-256$4096:Y$YQ==:YQ==":                         "salt",
		"SCRAM-SHA-256$4096:YQ==$YQ==:YQ==":                      "StoredKey",
		strings.Replace(want, "4096", "4095", 1):                 "from 4096",
		strings.Replace(want, "wfPL", "wfP\n", 1):                "ServerKey",
		strings.Replace(want, "W22ZaJ0SNY7soEsUEjb6gQ==", "", 1): "salt of 0",
	} {
		before := got
		require.ErrorContains(t, got.UnmarshalText([]byte(broken)), reason, broken)
		require.Equal(t, before, got)
	}
}

func TestNewKeys(t *testing.T) {
	a, b := keysOf(t, "pencil"), keysOf(t, "pencil")
	require.NotEqual(t, a.Salt, b.Salt)
	require.Len(t, a.Salt, saltSize)
	require.Equal(t, DefaultIterations, a.Iterations)
	for password, reason := range map[string]string{
		"": "empty", "a\x00": "prohibits",
		"\u00AD": "nothing left", "\xff": "prohibits", "\u0627\u0031": "directions",
	} {
		_, err := NewKeys(password, 0)
		require.ErrorContains(t, err, reason, "%q", password)
	}
	_, err := NewKeys("p", 1000)
	require.ErrorContains(t, err, "1000 iterations")
	_, err = DeriveKeys("p", nil, 4096)
	require.ErrorContains(t, err, "salt of 0 bytes")
}

// TestPrepare checks the examples of RFC 4013, section 3.
func TestPrepare(t *testing.T) {
	for in, want := range map[string]string{
		"I\u00ADX": "IX", "user": "user", "USER": "USER",
		"\u00AA": "a", "\u2168": "IX", "a b=,": "a b=,",
	} {
		got, err := prepare(in)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}
