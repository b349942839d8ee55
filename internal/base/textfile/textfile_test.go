package textfile

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDecode(t *testing.T) {
	for data, want := range map[string]string{
		"\ufeffa\r\n\ufeffb\r":                  "a\nb\n",
		"\xff\xfea\x00\r\x00\n\x00\xe4\x00":     "a\nä",
		"\xfe\xff\x00a\xd8\x3d\xdc\x1f":         "a🐟",
		"\ufeffinvalid \xe4 is kept, to say so": "invalid \xe4 is kept, to say so",
	} {
		require.Equal(t, want, Decode([]byte(data)))
	}
}

func TestSecretMayBeBinary(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	for data, want := range map[string]string{
		"\xff\xfea\x00\r\x00\n\x00": "a", "\ufeffa\rb\n": "a\rb",
		"\xff\xfeab": "\xff\xfeab", "\xfe\xff\x00ab": "\xfe\xff\x00ab",
	} {
		require.NoError(t, os.WriteFile(path, []byte(data), 0o600))
		got, err := ReadSecret(path)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
}
