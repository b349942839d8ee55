//go:build integration

package processtest

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

func TestDataOutlivesARestart(t *testing.T) {
	t.Parallel()
	port := programtest.FreePorts(t, 1)[0]
	args := []string{"-tcp", fmt.Sprint("127.0.0.1:", port), "-data-dir", t.TempDir()}
	p := shoal.Start(t, args...)
	p.Await(t, started)
	sub := programtest.Connect(t, port, "sub", true)
	require.False(t, sub.Ack.SessionPresent)
	sub.Subscribe(1, "queued/#")
	sub.Disconnect()
	pub := programtest.Connect(t, port, "pub", false)
	pub.PublishRetained(1, "kept", "retained")
	for i := range 10 {
		pub.Publish(1, "queued/a", strconv.Itoa(i))
	}
	pub.Disconnect()
	p.Interrupt(t)

	p = shoal.Start(t, args...)
	p.Await(t, started)
	sub = programtest.Connect(t, port, "sub", true)
	require.True(t, sub.Ack.SessionPresent)
	for i := range 10 {
		sub.ExpectPublish("queued/a", strconv.Itoa(i))
	}
	fresh := programtest.Connect(t, port, "fresh", false)
	fresh.Subscribe(1, "kept")
	require.True(t, fresh.ExpectPublish("kept", "retained").Retain)
	p.Interrupt(t)
}

// The advice for a damaged store names a flag, with which the server starts.
func TestAcceptLoss(t *testing.T) {
	t.Parallel()
	port, dir := programtest.FreePorts(t, 1)[0], t.TempDir()
	args := []string{"-tcp", fmt.Sprint("127.0.0.1:", port), "-data-dir", dir}
	p := shoal.Start(t, args...)
	p.Await(t, started)
	programtest.Connect(t, port, "pub", false).PublishRetained(1, "kept", "retained")
	p.Interrupt(t)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "mqtt.db", "COMMITS"), []byte("damaged"), 0o600))

	p = shoal.Start(t, args...)
	p.Await(t, "(-accept-loss)")
	require.NotZero(t, p.Exit(t))
	p = shoal.Start(t, append(args, "-accept-loss")...)
	p.Await(t, "remove -accept-loss")
	p.Await(t, started)
	p.Interrupt(t)

	p = shoal.Start(t, args...)
	p.Await(t, started)
	sub := programtest.Connect(t, port, "sub", false)
	sub.Subscribe(1, "kept")
	sub.ExpectPublish("kept", "retained")
	p.Interrupt(t)
}

func TestDataOutlivesSIGKILL(t *testing.T) {
	t.Parallel()
	port := programtest.FreePorts(t, 1)[0]
	args := []string{"-tcp", fmt.Sprint("127.0.0.1:", port), "-data-dir", t.TempDir()}
	p := shoal.Start(t, args...)
	p.Await(t, started)
	pub := programtest.Connect(t, port, "pub", false)
	pub.PublishRetained(1, "kept", "acknowledged")
	p.Kill()

	p = shoal.Start(t, args...)
	p.Await(t, started)
	sub := programtest.Connect(t, port, "sub", false)
	sub.Subscribe(1, "kept")
	sub.ExpectPublish("kept", "acknowledged")
}

// A will is published once although the broker was killed.
func TestWillsOutliveSIGKILL(t *testing.T) {
	t.Parallel()
	port := programtest.FreePorts(t, 1)[0]
	args := []string{"-tcp", fmt.Sprint("127.0.0.1:", port), "-data-dir", t.TempDir()}
	p := shoal.Start(t, args...)
	p.Await(t, started)
	watch := programtest.Connect(t, port, "watch", true)
	watch.Subscribe(1, "w/#")
	for _, id := range []string{"a", "b"} {
		programtest.ConnectWithWill(t, port, id, id == "a", "w/"+id, "will of "+id)
	}
	watch.PublishRetained(1, "nowhere", "stored behind the wills")
	p.Kill()

	p = shoal.Start(t, args...)
	p.Await(t, started)
	watch = programtest.Connect(t, port, "watch", true)
	var wills []string // in any order
	for range 2 {
		m := watch.NextPublish()
		wills = append(wills, m.TopicName+" "+string(m.Payload))
	}
	require.ElementsMatch(t, []string{"w/a will of a", "w/b will of b"}, wills)
	watch.Publish(1, "w/end", "first")
	watch.ExpectPublish("w/end", "first")
	watch.PublishRetained(1, "nowhere", "kept after the acknowledgements")
	p.Kill()

	p = shoal.Start(t, args...)
	p.Await(t, started)
	watch = programtest.Connect(t, port, "watch", true)
	watch.Publish(1, "w/end", "second")
	m := watch.NextPublish()
	for ; m.Dup; m = watch.NextPublish() { // its acknowledgement was lost with the process
	}
	require.Equal(t, "second", string(m.Payload), "no will was published again")
	p.Interrupt(t)
}

func TestAdmitsLocalClientsAndSaysSo(t *testing.T) {
	t.Parallel()
	ports := programtest.FreePorts(t, 2)
	p := shoal.Start(t, "-tcp", fmt.Sprint("127.0.0.1:", ports[0]),
		"-ws", "127.0.0.1:"+strconv.Itoa(ports[1]))
	p.Await(t, started)
	p.Await(t, "Ctrl-C")
	said := strings.Join(p.Lines(), "\n")
	require.Contains(t, said, fmt.Sprintf("attached listener address=127.0.0.1:%d protocol=tcp",
		ports[0]))
	require.Contains(t, said, fmt.Sprintf("attached listener address=127.0.0.1:%d protocol=ws",
		ports[1]))
	require.Contains(t, said, "admits only clients on 127.0.0.1")
	require.Contains(t, said, fmt.Sprintf("mosquitto_sub -h 127.0.0.1 -p %d", ports[0]))

	ws := programtest.ConnectURL(t, fmt.Sprintf("ws://127.0.0.1:%d/mqtt", ports[1]), "ws", false)
	ws.Subscribe(0, "a")
	programtest.Connect(t, ports[0], "tcp", false).Publish(0, "a", "x")
	ws.ExpectPublish("a", "x")
	p.Interrupt(t)
}

func TestPortInUse(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = l.Close() }()
	p := shoal.Start(t, "-tcp", l.Addr().String())
	require.Equal(t, 1, p.Exit(t))
	require.Len(t, p.Lines(), 1)
	require.Contains(t, p.Lines()[0], l.Addr().String()+" is already in use")
	require.Contains(t, p.Lines()[0], "-tcp")
}

func TestDataDirInUse(t *testing.T) {
	t.Parallel()
	ports := programtest.FreePorts(t, 2)
	dir := t.TempDir()
	shoal.Start(t, "-tcp", fmt.Sprint("127.0.0.1:", ports[0]), "-data-dir", dir).Await(t, started)
	p := shoal.Start(t, "-tcp", fmt.Sprint("127.0.0.1:", ports[1]), "-data-dir", dir)
	require.Equal(t, 1, p.Exit(t))
	lines := p.Lines()
	require.Contains(t, lines[len(lines)-1], "mqtt.db: locked by another process")
}

// With the data in memory, the operator's token is in a temporary directory.
func TestTemporaryTokenIsRemoved(t *testing.T) {
	tmp := t.TempDir()
	port := programtest.FreePorts(t, 1)[0]
	t.Setenv("TMPDIR", tmp)
	p := shoal.Start(t, "-tcp", fmt.Sprint("127.0.0.1:", port), "-storage", "memory")
	p.Await(t, started)
	entries, err := os.ReadDir(tmp)
	require.NoError(t, err)
	require.Len(t, entries, 1)
	p.Signal(t, syscall.SIGTERM)
	require.Equal(t, 0, p.Exit(t))
	entries, err = os.ReadDir(tmp)
	require.NoError(t, err)
	require.Empty(t, entries)
}

func TestUsage(t *testing.T) {
	t.Parallel()
	p := shoal.Start(t, "-h")
	require.Equal(t, 0, p.Exit(t))
	require.Contains(t, strings.Join(p.Lines(), "\n"), "-data-dir")

	for _, tc := range []struct {
		args []string
		says string
	}{
		{[]string{"-tpc", ":1"}, "-tpc"},
		{[]string{"-tcp", "nowhere:x"}, "-tcp"},
		{[]string{"-tcp", ":0"}, "-tcp"},
		{[]string{"-ws", "70000"}, "-ws"},
		{[]string{"-tcp", "", "-ws", ""}, "-tcp and -ws"},
		{[]string{"-tcp", ":18899", "-ws", ":18899"}, "-tcp and -ws"},
		{[]string{"-log-level", "loud"}, "-log-level"},
		{[]string{"1883"}, `"1883"`},
	} {
		p := shoal.Start(t, tc.args...)
		require.Equal(t, 2, p.Exit(t), tc.args)
		require.Contains(t, p.Lines()[0], tc.says)
	}
}
