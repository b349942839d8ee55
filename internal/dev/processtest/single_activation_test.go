//go:build integration

package processtest

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// With socket activation, the program uses the sockets that systemd has opened, and not its default
// listeners.
func TestSocketActivation(t *testing.T) {
	t.Parallel()
	t.Run("open", func(t *testing.T) { activate(t) })
	t.Run("with a source", func(t *testing.T) {
		activate(t, "-conf", writeAt(t, filepath.Join(t.TempDir(), "shoal.yml"), `
storage: memory
mqtt: {sources: [guests]}
sources: {guests: {type: anonymous, rules: [{allow: both, topic: a}]}}`))
	})
}

// A listener in the file takes the socket of systemd that has its address, and keeps its own
// sources. So the packaged file works with the packaged socket.
func TestListenerTakesTheSocketOfSystemd(t *testing.T) {
	t.Parallel()
	address, start := socketOfSystemd(t)
	path := filepath.Join(t.TempDir(), "shoal.yml")
	configure := func(listener string) {
		writeAt(t, path, `
storage: memory
listeners: [{address: "`+listener+`", sources: [guests]}]
sources: {guests: {type: anonymous, rules: [{allow: both, topic: a}]}}`)
	}
	configure("tcp://" + address)
	p := shoal.StartBy(t, start, "-conf", path, "-http", "")
	p.Await(t, started)
	echoThrough(t, "tcp://"+address)

	configure("ws://" + address + "/mqtt")
	p.Signal(t, syscall.SIGHUP)
	p.Await(t, "reloaded")
	echoThrough(t, "ws://"+address+"/mqtt")
	p.Interrupt(t)
}

func TestListenerOverlapsWithTheSocketOfSystemd(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("other systems allow both")
	}
	address, start := socketOfSystemd(t)
	_, port, _ := net.SplitHostPort(address)
	p := shoal.StartBy(t, start, "-conf", writeAt(t, filepath.Join(t.TempDir(), "shoal.yml"), `
storage: memory
listeners: [{address: "tcp://:`+port+`", sources: [anonymous]}]`), "-http", "")
	p.Await(t, "write the same address in ListenStream")
}

// socketOfSystemd opens a socket. start returns a command that inherits it as from systemd.
func socketOfSystemd(t *testing.T) (address string, start func(string, ...string) *exec.Cmd) {
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	socket, err := l.(*net.TCPListener).File()
	require.NoError(t, err)
	t.Cleanup(func() { _ = socket.Close() })
	return l.Addr().String(), func(path string, args ...string) *exec.Cmd {
		// LISTEN_PID must be the ID of the program. The shell replaces itself by the program, so it
		// is the same.
		c := exec.Command("sh", append([]string{"-c", `LISTEN_PID=$$ exec "$0" "$@"`, path},
			args...)...)
		c.Env = append(os.Environ(), "LISTEN_FDS=1")
		c.ExtraFiles = []*os.File{socket}
		return c
	}
}

// echoThrough lets a client receive its own message.
func echoThrough(t *testing.T, url string) {
	client := programtest.ConnectURL(t, url, "c", false)
	client.Subscribe(1, "a")
	client.Publish(1, "a", "m")
	client.ExpectPublish("a", "m")
	client.Disconnect()
}

func activate(t *testing.T, args ...string) {
	address, start := socketOfSystemd(t)
	p := shoal.StartBy(t, start, append(args, "-http", "")...)
	p.Await(t, started)
	echoThrough(t, "tcp://"+address)
	for _, line := range p.Lines() {
		require.NotContains(t, line, ":1883", "the default listener was opened, too")
	}
	p.Interrupt(t)
}

// If Redis is unavailable at the start, the program ends within seconds with an error, so that it
// can be started again.
func TestRedisAwayAtStart(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t)
	server.Kill()
	port := programtest.FreePorts(t, 1)[0]
	args := []string{
		"-tcp", fmt.Sprint("127.0.0.1:", port), "-ws", "", "-http", "", "-storage",
		"redis://" + server.Addr(),
	}
	began := time.Now()
	status, _, said := shoal.Output(t, "", args...)
	require.Equal(t, 1, status, said)
	require.Less(t, time.Since(began), time.Minute)
	require.Contains(t, said, server.Addr())
	server.Start()
	p := shoal.Start(t, args...)
	p.Await(t, started)
	p.Interrupt(t)
}
