package testservers

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// PgBouncer starts a pooler in transaction mode for a server of [Postgres]. All its clients share
// two connections to that server.
func PgBouncer(t testing.TB, server *Server) *Server {
	t.Helper()
	s := newServer(t, "pgbouncer", "/usr/sbin/pgbouncer")
	dir, err := os.MkdirTemp("", "shoal-pgbouncer-") // other users cannot read t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	s.user = unprivileged(t, dir)
	conf := fmt.Sprintf(`[databases]
postgres = host=127.0.0.1 port=%d user=postgres
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %d
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = 2
`, server.port, s.port)
	s.args = []string{filepath.Join(dir, "pgbouncer.ini")}
	if err := os.WriteFile(s.args[0], []byte(conf), 0o644); err != nil { //nolint:gosec // no secret
		t.Fatal(err)
	}
	s.begin()
	return s
}
