package testservers

import (
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
)

// Postgres starts a PostgreSQL server in a temporary directory. It has the user "postgres", who has
// no password, and a database with the same name. PostgreSQL refuses to run as root. If the test
// runs as root, the server runs as the system's user postgres.
func Postgres(t testing.TB) *Server {
	t.Helper()
	return postgres(t, "fsync=off")
}

// DurablePostgres is Postgres with a server that waits for its disk, for benchmarks.
func DurablePostgres(t testing.TB) *Server {
	t.Helper()
	return postgres(t, "fsync=on")
}

func postgres(t testing.TB, setting string) *Server {
	t.Helper()
	s := newServer(t, "postgres", debianPostgres()...)
	dir, err := os.MkdirTemp("", "shoal-postgres-") // other users cannot read t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	s.user = unprivileged(t, dir)
	bin := filepath.Dir(s.path)
	if path, err := filepath.EvalSymlinks(s.path); err == nil {
		bin = filepath.Dir(path)
	}
	data := filepath.Join(dir, "data")
	run(t, s.user, filepath.Join(bin, "initdb"), "-D", data, "-U", "postgres", "-A", "trust",
		"--no-sync", "-E", "UTF8", "--locale=C")
	s.path = filepath.Join(bin, "postgres")
	s.args = []string{
		"-D", data, "-p", strconv.Itoa(s.port), "-k", dir, "-c", "listen_addresses=127.0.0.1", "-c",
		setting,
	}
	s.gentle = syscall.SIGINT // fast shutdown, which also ends its child processes
	s.ready = func() error {
		return try(s.user, filepath.Join(bin, "pg_isready"), "-h", "127.0.0.1", "-p",
			strconv.Itoa(s.port), "-t", "1")
	}
	s.begin()
	return s
}

// debianPostgres returns the paths of PostgreSQL's programs on Debian, where they are not on PATH.
func debianPostgres() []string {
	paths, err := filepath.Glob("/usr/lib/postgresql/*/bin/postgres")
	if err != nil {
		return nil
	}
	return paths
}

// unprivileged makes the user postgres the owner of dir, and returns the attributes for processes
// of that user. It returns nil if this process does not run as root.
func unprivileged(t testing.TB, dir string) *syscall.SysProcAttr {
	t.Helper()
	if os.Geteuid() != 0 {
		return nil
	}
	u, err := user.Lookup("postgres")
	if err != nil {
		t.Fatalf("PostgreSQL does not run as root: %v", err)
	}
	uid, err := strconv.ParseUint(u.Uid, 10, 32)
	if err != nil {
		t.Fatal(err)
	}
	gid, err := strconv.ParseUint(u.Gid, 10, 32)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(dir, int(uid), int(gid)); err != nil {
		t.Fatalf("give %s to user postgres: %v", dir, err)
	}
	return asUser(uint32(uid), uint32(gid))
}
