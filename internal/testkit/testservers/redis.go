package testservers

import (
	"bufio"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Redis starts a Redis server with a temporary directory for its data. args are additional options,
// such as "--cluster-enabled", "yes".
func Redis(t testing.TB, args ...string) *Server {
	t.Helper()
	return Host{}.Redis(t, args...)
}

// Redis starts a Redis server on the host.
func (h Host) Redis(t testing.TB, args ...string) *Server {
	t.Helper()
	s := newServer(t, "redis-server")
	s.host = h
	return startRedis(t, s, args)
}

// Valkey is Redis with a Valkey server.
func Valkey(t testing.TB, args ...string) *Server {
	t.Helper()
	return startRedis(t, newServer(t, Tool(t, "valkey-server")), args)
}

func startRedis(t testing.TB, s *Server, args []string) *Server {
	t.Helper()
	s.args = append([]string{
		"--port", strconv.Itoa(s.port), "--bind", s.host.ip(), "--dir", t.TempDir(), "--save", "",
		"--appendonly", "yes",
		"--appendfsync", "always",
	}, args...)
	s.ready = s.answersPing
	s.begin()
	return s
}

// RedisTLS starts a Redis server that accepts only TLS connections with a client certificate. The
// certificate must be signed by the authority in the PEM file ca. cert and key are PEM files with
// the server's own certificate.
func RedisTLS(t testing.TB, cert, key, ca string) *Server {
	t.Helper()
	s := newServer(t, "redis-server")
	s.args = []string{
		"--port", "0", "--tls-port", strconv.Itoa(s.port), "--bind", "127.0.0.1", "--dir",
		t.TempDir(), "--save", "",
		"--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-cert-file", ca,
	}
	s.begin()
	return s
}

// answersPing returns an error until Redis has loaded its data.
func (s *Server) answersPing() error {
	answer, err := s.Redis("PING")
	if err == nil && strings.HasPrefix(answer, "-LOADING") {
		err = fmt.Errorf("it answers %s", answer)
	}
	return err
}

// Redis sends a command to a Redis server and returns the first line of the response. The words
// must not contain spaces.
func (s *Server) Redis(words ...string) (string, error) {
	conn, err := s.dial()
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close() }()
	if err := conn.SetDeadline(time.Now().Add(10 * time.Second)); err != nil {
		return "", err
	}
	if _, err := fmt.Fprintf(conn, "%s\r\n", strings.Join(words, " ")); err != nil {
		return "", err
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	return strings.TrimSpace(line), err
}

func (s *Server) must(words ...string) {
	s.t.Helper()
	if answer, err := s.Redis(words...); err != nil || strings.HasPrefix(answer, "-") {
		s.t.Fatalf("%s: %v: %s %v", s.Addr(), words, answer, err)
	}
}

// RedisInfo returns a section of the response to the command INFO.
func (s *Server) RedisInfo(section string) string {
	s.t.Helper()
	return s.info("INFO", section)
}

// RedisText sends a command and returns the text of the response.
func (s *Server) RedisText(words ...string) string { return strings.TrimSpace(s.info(words...)) }

func (s *Server) info(words ...string) string {
	s.t.Helper()
	conn, err := s.dial()
	if err != nil {
		return ""
	}
	defer func() { _ = conn.Close() }()
	_ = conn.SetDeadline(time.Now().Add(10 * time.Second)) // otherwise a read could block for ever
	if _, err := fmt.Fprintf(conn, "%s\r\n", strings.Join(words, " ")); err != nil {
		return ""
	}
	r := bufio.NewReader(conn)
	head, err := r.ReadString('\n')
	size, err2 := strconv.Atoi(strings.TrimSpace(strings.TrimPrefix(head, "$")))
	if err != nil || err2 != nil || size < 0 {
		return head
	}
	text := make([]byte, size)
	for n := 0; n < size; {
		m, err := r.Read(text[n:])
		if err != nil {
			return ""
		}
		n += m
	}
	return string(text)
}

// Sentinel starts a Redis Sentinel that monitors a server under the name "main". lines are
// additional lines of its configuration.
func Sentinel(t testing.TB, watched *Server, lines ...string) *Server {
	t.Helper()
	return Host{}.Sentinel(t, watched, 1, lines...)
}

// Sentinel starts a Redis Sentinel on the host. quorum is how many sentinels start a failover.
func (h Host) Sentinel(t testing.TB, watched *Server, quorum int, lines ...string) *Server {
	t.Helper()
	s := newServer(t, "redis-server")
	s.host = h
	conf := fmt.Sprintf("port %d\nbind %s\nsentinel monitor main %s %d %d\n"+
		"sentinel down-after-milliseconds main 1000\nsentinel failover-timeout main 5000\n", s.port,
		h.ip(), watched.host.ip(), watched.port, quorum) + strings.Join(lines, "\n") + "\n"
	s.args = []string{writeFile(t, "sentinel.conf", conf), "--sentinel"}
	s.ready = s.answersPing
	s.begin()
	return s
}
