//go:build integration

package processtest

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/packets"
)

// lowerLimit sets a limit of a process until restore is called.
func lowerLimit(t *testing.T, p *programtest.Process, resource int, to uint64) (restore func()) {
	t.Helper()
	var before unix.Rlimit
	require.NoError(t, unix.Prlimit(p.PID(), resource, nil, &before))
	require.NoError(t, unix.Prlimit(p.PID(), resource, &unix.Rlimit{Cur: to, Max: before.Max}, nil))
	return func() {
		require.NoError(t, unix.Prlimit(p.PID(), resource, &before, nil), "the process has ended")
	}
}

// FailWrites makes each write of a node to a file fail.
func (p *processes) FailWrites(node int) (mend func()) {
	return lowerLimit(p.t, p.member(node).Process, unix.RLIMIT_FSIZE, 0)
}

// TakeDescriptors leaves a node no free file descriptor.
func (p *processes) TakeDescriptors(node int) (mend func()) {
	return lowerLimit(p.t, p.member(node).Process, unix.RLIMIT_NOFILE, 3)
}

// probeAnswer returns the status and the text with which a path is answered.
func probeAnswer(t *testing.T, port int, path string) string {
	t.Helper()
	client := http.Client{Timeout: 4 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	answer, err := client.Get(fmt.Sprint("http://127.0.0.1:", port, path))
	require.NoError(t, err)
	defer func() { _ = answer.Body.Close() }()
	body, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	return fmt.Sprint(answer.StatusCode, " ", strings.TrimSpace(string(body)))
}

func startOnDisk(t *testing.T) (p *programtest.Process, tcp, info int) {
	t.Helper()
	ports := programtest.FreePorts(t, 2)
	p = shoal.Start(t, "-tcp", fmt.Sprint("127.0.0.1:", ports[0]), "-ws", "",
		"-http", fmt.Sprint("127.0.0.1:", ports[1]), "-data-dir", t.TempDir())
	p.Await(t, started)
	return p, ports[0], ports[1]
}

func TestBrokerComesBackAfterAFailedWrite(t *testing.T) {
	t.Parallel()
	p, tcp, info := startOnDisk(t)
	publisher := programtest.Connect(t, tcp, "publisher", false)
	require.Equal(t, packets.Success, publisher.PublishRetained(1, "before", "x"))

	mend := lowerLimit(t, p, unix.RLIMIT_FSIZE, 0)
	publisher.Send(&packets.Publish{TopicName: "during", Payload: []byte("x"), QoS: 1, PacketID: 9, Retain: true})
	publisher.ExpectClosed()
	advice, notReady := strings.CutPrefix(probeAnswer(t, info, "/readyz"), "503 ")
	require.True(t, notReady, advice)
	require.Contains(t, advice, "file too large")
	p.Await(t, advice)
	require.Contains(t, probeAnswer(t, info, "/api/v2/status"), `"problems":["the details need a token"]`)
	require.Equal(t, "200 ok", probeAnswer(t, info, "/livez"))

	mend()
	p.Await(t, "the store works again")
	require.Equal(t, "200 ok", probeAnswer(t, info, "/readyz"))
	publisher = programtest.Connect(t, tcp, "publisher", false)
	require.Equal(t, packets.Success, publisher.PublishRetained(1, "after", "x"))
	publisher.Subscribe(0, "before")
	publisher.ExpectPublish("before", "x")
}

// silent opens connections that send nothing, and waits until the first has had to make space.
func silent(t *testing.T, port, count int) {
	t.Helper()
	var conns []net.Conn
	for range count {
		conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		conns = append(conns, conn)
	}
	require.NoError(t, conns[0].SetDeadline(time.Now().Add(4*time.Second)))
	_, err := io.Copy(io.Discard, conns[0])
	require.NoError(t, err)
}

func TestIdleHTTPConnectionsLeaveDescriptors(t *testing.T) {
	t.Parallel()
	p, tcp, info := startOnDisk(t)
	lowerLimit(t, p, unix.RLIMIT_NOFILE, 160)
	silent(t, info, 160)
	require.Equal(t, "200 ok", probeAnswer(t, info, "/readyz"))
	publisher := programtest.Connect(t, tcp, "publisher", false)
	require.Equal(t, packets.Success, publisher.PublishRetained(1, "t", strings.Repeat("x", 500<<10)))
}

func TestSilentConnectionsToANodeLeaveDescriptors(t *testing.T) {
	t.Parallel()
	m := newMembers(t, 1, "-data-dir", t.TempDir(), "-http", "")[0]
	m.Process = shoal.Start(t, m.args...)
	m.Await(t, started)
	lowerLimit(t, m.Process, unix.RLIMIT_NOFILE, 256)
	for _, flag := range []string{"-gossip-port", "-raft-port", "-grpc-port"} {
		var port int
		_, err := fmt.Sscan(m.flag(flag), &port)
		require.NoError(t, err)
		silent(t, port, 100)
	}
	publisher := programtest.Connect(t, m.tcp, "publisher", false)
	require.Equal(t, packets.Success, publisher.PublishRetained(1, "t", "x"))
}
