//go:build integration

package testservers

import (
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/testports"
)

func fake(t *testing.T, script string) *Server {
	return &Server{
		t: t, path: "/bin/sh", args: []string{"-c", script}, port: testports.Reserve(t, 1)[0],
		output: t.TempDir() + "/output",
	}
}

// TestProcessThatEndsAtStartIsNoticed checks that Start fails at once if the process ends, with the
// output of the process.
func TestProcessThatEndsAtStartIsNoticed(t *testing.T) {
	s := fake(t, "echo the port is taken >&2; exit 3")
	began := time.Now()
	err := s.start()
	require.ErrorContains(t, err, "exit status 3")
	require.Contains(t, s.printed(), "the port is taken")
	require.Less(t, time.Since(began), startTime/2)
	s.Kill()
	s.Kill()
}

// TestAnotherProcessOnThePortIsNoServer checks that Start fails if another process listens on the
// port.
func TestAnotherProcessOnThePortIsNoServer(t *testing.T) {
	s := fake(t, "sleep 0.5; exit 3")
	l, err := net.Listen("tcp", s.Addr())
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	require.ErrorContains(t, s.start(), "exit status 3")
	s.Kill()
}

// TestServersStart starts each server, and starts it again with its data after Kill and after Stop.
func TestServersStart(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(*testing.T) *Server{
		"redis":    func(t *testing.T) *Server { return Redis(t) },
		"mariadb":  func(t *testing.T) *Server { return MariaDB(t) },
		"postgres": func(t *testing.T) *Server { return Postgres(t) },
		"slapd": func(t *testing.T) *Server {
			return Slapd(t, "dn: dc=example,dc=com\nobjectClass: domain\ndc: example\n")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := start(t)
			s.Kill()
			_, err := net.DialTimeout("tcp", s.Addr(), time.Second)
			require.Error(t, err)
			s.Start()
			s.Stop()
			s.Start()
			yes, known := listens(s.cmd.Process.Pid, s.port)
			require.True(t, yes && known)
		})
	}
}
