package testservers

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// Mosquitto starts an Eclipse Mosquitto broker that accepts all clients, and sessions with any
// expiry interval. Its sessions survive Stop and Start. lines are additional lines of its
// configuration.
func Mosquitto(t testing.TB, lines ...string) *Server {
	t.Helper()
	s := newServer(t, "mosquitto", "/usr/sbin/mosquitto")
	s.gentle = syscall.SIGTERM
	dir := filepath.Join(t.TempDir(), "data")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	conf := writeFile(t, "mosquitto.conf", strings.Join(append([]string{
		fmt.Sprintf("listener %d 127.0.0.1", s.port), "allow_anonymous true", "user root",
		"persistence true", "persistence_location " + dir + "/", "max_queued_messages 0",
		"max_inflight_messages 0",
	}, lines...), "\n")+"\n")
	s.args = []string{"-c", conf}
	s.begin()
	return s
}

// Conf returns the path of the configuration of a Mosquitto.
func (s *Server) Conf() string { return s.args[1] }
