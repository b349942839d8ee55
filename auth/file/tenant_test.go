package file_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/file"
)

type allOfAcme struct{}

func (allOfAcme) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return &shoal.Principal{Name: "ann", Tenant: "acme"}, nil
}

func TestLedgerKeepsTheTenantOfNext(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ledger.yml")
	require.NoError(t, os.WriteFile(path, []byte("auth: [{username: eve, allow: false}]"), 0o600))
	l, err := file.NewLedger(file.LedgerConfig{Path: path, Next: allOfAcme{}})
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	who, err := l.Authenticate(t.Context(), &shoal.Credentials{UserName: "ann"})
	require.NoError(t, err)
	require.Equal(t, "acme", who.Tenant)
}
