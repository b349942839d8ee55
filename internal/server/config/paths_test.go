package config_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/server/config"
)

// A file in place of a directory fails like a directory that may not be searched, and also for root.
func TestErrorInTheWorkingDirectoryHidesNoFile(t *testing.T) {
	conf := file(t, "auth: {password-file: users/passwd}\n")
	passwords := filepath.Join(filepath.Dir(conf), "users", "passwd")
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("users", nil, 0o600))
	load := func() (*config.Loaded, error) {
		return config.Load([]string{"-conf", conf}, nil, new(bytes.Buffer))
	}
	_, err := load()
	require.ErrorContains(t, err, "not a directory")

	require.NoError(t, os.Mkdir(filepath.Dir(passwords), 0o700))
	require.NoError(t, os.WriteFile(passwords, nil, 0o600))
	l, err := load()
	require.NoError(t, err)
	require.Equal(t, passwords, l.Auth.PasswordFile)
}
