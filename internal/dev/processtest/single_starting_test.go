//go:build integration

package processtest

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
)

// The store accepts the connection and does not answer, so the broker is still starting.
func TestProbesAreAnsweredWhileTheStoreOpens(t *testing.T) {
	t.Parallel()
	store, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = store.Close() }()
	ports := programtest.FreePorts(t, 2)
	info := fmt.Sprint("127.0.0.1:", ports[1])
	p := shoal.Start(t, "-tcp", fmt.Sprint("127.0.0.1:", ports[0]), "-ws", "", "-http", info,
		"-data-dir", t.TempDir(), "-storage", "redis://"+store.Addr().String())
	defer p.Kill()
	opening, err := store.Accept()
	require.NoError(t, err)
	defer func() { _ = opening.Close() }()

	for path, want := range map[string]string{
		"/livez":  "200 ok\n",
		"/readyz": "503 the broker is starting, and reads its data\n",
	} {
		answer, err := http.Get("http://" + info + path)
		require.NoError(t, err)
		body, err := io.ReadAll(answer.Body)
		require.NoError(t, err)
		require.NoError(t, answer.Body.Close())
		require.Equal(t, want, fmt.Sprintf("%d %s", answer.StatusCode, body))
	}
}

// The file is a named pipe, so the signal comes while the program reads it for the first time.
func TestHangUpDuringTheStart(t *testing.T) {
	t.Parallel()
	conf := filepath.Join(t.TempDir(), "shoal.yml")
	require.NoError(t, exec.CommandContext(t.Context(), testservers.Tool(t, "mkfifo"), conf).Run())
	p := shoal.Start(t, "-conf", conf)
	pipe, err := os.OpenFile(conf, os.O_WRONLY, 0)
	require.NoError(t, err)
	settings := fmt.Sprintf("storage-way: 0\nmqtt: {tcp: '127.0.0.1:%d', ws: '', http: ''}\n",
		programtest.FreePorts(t, 1)[0])
	require.NoError(t, os.Remove(conf))
	writeAt(t, conf, settings+"limits: {subscriptions: 1}\n")
	p.Signal(t, syscall.SIGHUP)
	_, err = pipe.WriteString(settings)
	require.NoError(t, errors.Join(err, pipe.Close()))
	p.Await(t, "reloaded applied=[limits.subscriptions]")
}
