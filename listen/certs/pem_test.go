package certs_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/listen/certs"
)

func TestPEMFilesAsPeopleSaveThem(t *testing.T) {
	f := write(t, t.TempDir(), "a")
	read := func(path string) string {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		return string(text)
	}
	a, b := read(f.Cert), read(write(t, t.TempDir(), "b").Cert)
	f.ClientCA = filepath.Join(t.TempDir(), "ca.pem")
	load := func(bundle string) (*certs.Certificates, error) {
		require.NoError(t, os.WriteFile(f.ClientCA, []byte(bundle), 0o600))
		return certs.Load(f)
	}
	clean, err := load(a + b)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(f.Key, []byte("\ufeff"+read(f.Key)), 0o600))
	for _, bundle := range []string{
		"\ufeff" + a + "\ufeff" + b, strings.TrimSpace(a) + b,
		strings.ReplaceAll(a+b, "\n", "\r"), strings.ReplaceAll(a+b, "\n", "\n  "),
	} {
		c, err := load(bundle)
		require.NoError(t, err)
		require.True(t, clean.Current().ClientCAs.Equal(c.Current().ClientCAs), bundle)
	}
	_, err = load("# the first is cut off\n" + a[:100] + "\n" + b)
	require.ErrorContains(t, err, "ca.pem:2: the PEM block that starts here is damaged")
}
