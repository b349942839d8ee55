//go:build integration

package processtest

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/programtest"
)

func writeAt(t *testing.T, path, text string) string {
	t.Helper()
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func TestCommands(t *testing.T) {
	t.Parallel()
	status, out, _ := shoal.Output(t, "", "-version")
	require.Zero(t, status)
	require.Contains(t, out, "shoal ")

	status, out, _ = shoal.Output(t, "secret\n", "-hash-password")
	require.Zero(t, status)
	require.True(t, strings.HasPrefix(out, "$argon2id$"), out)
	status, _, _ = shoal.Output(t, "\n", "-hash-password")
	require.Equal(t, 2, status)

	dir := t.TempDir()
	users := writeAt(t, filepath.Join(dir, "users.yml"),
		"users: {ann: {password: '"+strings.TrimSpace(out)+"', rules: [{allow: both, topic: a/#}]}}\n")
	conf := writeAt(t, filepath.Join(dir, "shoal.yml"),
		"auth: {way: 1, datasource: 5, conf-path: users.yml}\nredis: {options: {password: sesame}}\nmqtt: {options: {inline-client: true}}\n")
	status, out, errs := shoal.Output(t, "", "-conf", conf, "-check")
	require.Zero(t, status, errs)
	require.Contains(t, out, "mqtt.options.inline-client has no effect")
	require.Contains(t, out, "The configuration is valid.")
	status, out, _ = shoal.Output(t, "", "-conf", conf, "-print-config")
	require.Zero(t, status)
	require.NotContains(t, out, "sesame")
	require.Contains(t, out, "auth.conf-path")
	require.Regexp(t, `(?m)^limits\.in-flight +"16384" +# default$`, out, "the broker's default")
	require.Regexp(t, `(?m)^storage-path +"`+regexp.QuoteMeta(dir)+`/data/mqtt.db" +# default$`, out)

	writeAt(t, users, "users: {ann: {pasword: x}}\n")
	status, _, errs = shoal.Output(t, "", "-conf", conf, "-check")
	require.Equal(t, 2, status)
	require.Contains(t, errs, "users.yml")
	require.Contains(t, errs, "pasword")
}

// connectAs connects with a user name and a password.
func connectAs(t *testing.T, port int, user, password string) error {
	t.Helper()
	o := mqtt.NewClientOptions().AddBroker(fmt.Sprint("tcp://127.0.0.1:", port))
	o.SetClientID("client-" + user).SetUsername(user).SetPassword(password)
	c := mqtt.NewClient(o)
	defer c.Disconnect(0)
	return answerToConnect(t, c)
}

// answerToConnect returns the broker's refusal, or nil if it has accepted the client. Silence fails
// the test, since it is neither.
func answerToConnect(t *testing.T, c mqtt.Client) error {
	t.Helper()
	token := c.Connect()
	if !token.WaitTimeout(wait) {
		t.Errorf("no answer to CONNECT within %v", wait)
	}
	return token.Error()
}

func TestReload(t *testing.T) {
	t.Parallel()
	_, hash, _ := shoal.Output(t, "one\n", "-hash-password")
	_, other, _ := shoal.Output(t, "two\n", "-hash-password")
	port := programtest.FreePorts(t, 1)[0]
	dir := t.TempDir()
	users := "users: {ann: {password: '%s', rules: [{allow: both, topic: '#'}]}}\n"
	path := writeAt(t, filepath.Join(dir, "users.yml"), fmt.Sprintf(users, strings.TrimSpace(hash)))
	settings := fmt.Sprintf("data-dir: %s\nmqtt: {tcp: ':%d', ws: '', http: ''}\nauth: {way: 1, datasource: 5, conf-path: users.yml}\n", dir, port)
	conf := writeAt(t, filepath.Join(dir, "shoal.yml"), settings)
	p := shoal.Start(t, "-conf", conf)
	p.Await(t, started)
	require.NoError(t, connectAs(t, port, "ann", "one"))
	require.Error(t, connectAs(t, port, "ann", "two"))

	writeAt(t, path, fmt.Sprintf(users, strings.TrimSpace(other)))
	writeAt(t, conf, settings+"log: {level: debug}\ncustoms: {auto-id-prefix: x}\n")
	p.Signal(t, syscall.SIGHUP)
	p.Await(t, "reloaded")
	p.Await(t, "users.yml log.level]\" needs_restart=[customs.auto-id-prefix]")
	require.NoError(t, connectAs(t, port, "ann", "two"))

	writeAt(t, conf, "mqtt: {tpc: x}\n")
	p.Signal(t, syscall.SIGHUP)
	p.Await(t, "the configuration has a mistake and was not reloaded")
	p.Await(t, "did you mean")
	require.NoError(t, connectAs(t, port, "ann", "two"))
	p.Signal(t, syscall.SIGTERM)
	require.Zero(t, p.Exit(t))
	require.Contains(t, strings.Join(p.Lines(), "\n"), "stopped")
}

func TestInfoListener(t *testing.T) {
	t.Parallel()
	ports := programtest.FreePorts(t, 2)
	p := shoal.Start(t, "-tcp", fmt.Sprint("127.0.0.1:", ports[0]), "-ws", "", "-http",
		fmt.Sprint("127.0.0.1:", ports[1]))
	p.Await(t, started)
	get := func(path string) (int, map[string]any) {
		a, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d%s", ports[1], path))
		require.NoError(t, err)
		defer func() { _ = a.Body.Close() }()
		var body map[string]any
		_ = json.NewDecoder(a.Body).Decode(&body)
		return a.StatusCode, body
	}
	programtest.Connect(t, ports[0], "c", false)
	status, figures := get("/api/v1/mqtt/stat/overall")
	require.Equal(t, http.StatusOK, status)
	require.InDelta(t, 1, figures["clients_connected"], 0)
	for _, path := range []string{"/livez", "/readyz", "/metrics", "/"} {
		status, _ := get(path)
		require.Equal(t, http.StatusOK, status, path)
	}
	p.Interrupt(t)
}

// With a token, the info listener requires it. The page and the profiles are available if they are
// enabled.
func TestInfoListenerKeys(t *testing.T) {
	dir := t.TempDir()
	port := programtest.FreePorts(t, 1)[0]
	p := shoal.Start(t, "-conf", writeAt(t, filepath.Join(dir, "x.yml"), fmt.Sprintf(
		"storage-way: 0\nmqtt: {tcp: '', ws: ':%d', http: ':%d'}\ndashboard-enable: true\n"+
			"dashboard: {secret-file: %s}\npprof-enable: true\n",
		programtest.FreePorts(t, 1)[0], port, writeAt(t, filepath.Join(dir, "secret"), "sesame\n"))))
	p.Await(t, started)
	p.Await(t, "127.0.0.1:6060") // it serves there, or says that somebody else does
	for token, status := range map[string]int{
		"sesame": http.StatusOK, "x": http.StatusUnauthorized,
	} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet,
			fmt.Sprintf("http://127.0.0.1:%d/", port), http.NoBody)
		require.NoError(t, err)
		r.Header.Set("Authorization", "Bearer "+token)
		a, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		require.NoError(t, a.Body.Close())
		require.Equal(t, status, a.StatusCode)
	}
	p.Interrupt(t)
}

func TestLogFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	port := programtest.FreePorts(t, 1)[0]
	log := filepath.Join(dir, "all.log")
	info := filepath.Join(dir, "info.log")
	errs := filepath.Join(dir, "err.log")
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = taken.Close() }()
	p := shoal.Start(t, "-tcp", fmt.Sprint("127.0.0.1:", port), "-ws", "", "-http", taken.Addr().String(),
		"-log-format", "json", "-log-file", log, "-info-file", info,
		"-error-file", errs)
	p.Await(t, started)
	p.Await(t, "no info listener, because another program uses its address")
	p.Interrupt(t)
	read := func(path string) string {
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		return string(content)
	}
	require.Contains(t, read(log), `"msg":"shoal server started"`)
	require.Contains(t, read(log), "no info listener")
	require.NotContains(t, read(info), "no info listener")
	require.Contains(t, read(info), `"msg":"shoal server started"`)
	require.Contains(t, read(errs), "no info listener")
	require.NotContains(t, read(errs), "started")
}

// comqtt's single.yml works without changes. The environment sets free ports.
func TestComqttSingle(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(filepath.Join(dir, "config"),
		os.DirFS("../../../internal/server/config/testdata/comqtt")))
	ports := programtest.FreePorts(t, 3)
	env := []string{
		fmt.Sprint("SHOAL_MQTT_TCP=:", ports[0]),
		fmt.Sprint("SHOAL_MQTT_WS=:", ports[1]), fmt.Sprint("SHOAL_MQTT_HTTP=:", ports[2]),
	}
	p := shoal.StartIn(t, dir, env, "-conf", "./config/single.yml")
	p.Await(t, "shoal server started")
	p.Await(t, "these keys have no effect here")
	programtest.ConnectURL(t, fmt.Sprintf("ws://127.0.0.1:%d/any/path", ports[1]), "ws", false)
	sub := programtest.Connect(t, ports[0], "sub", true)
	sub.Subscribe(1, "a")
	programtest.Connect(t, ports[0], "pub", false).Publish(1, "a", "x")
	sub.ExpectPublish("a", "x")
	p.Interrupt(t)
	require.DirExists(t, filepath.Join(dir, "config", "comqtt.db"))
	require.FileExists(t, filepath.Join(dir, "logs", "comqtt.log"))
}

// The program notifies systemd when it serves clients and when it stops.
func TestNotifiesSystemd(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "notify")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	require.NoError(t, err)
	defer func() { _ = l.Close() }()
	await := func(text string) {
		t.Helper()
		require.NoError(t, l.SetReadDeadline(time.Now().Add(20*time.Second)))
		for b := make([]byte, 1000); ; {
			n, err := l.Read(b)
			require.NoError(t, err, "no %s", text)
			if strings.Contains(string(b[:n]), text) {
				return
			}
		}
	}
	port := programtest.FreePorts(t, 1)[0]
	p := shoal.StartIn(t, "", []string{"NOTIFY_SOCKET=" + socket, "WATCHDOG_USEC=200000"}, "-tcp",
		fmt.Sprint("127.0.0.1:", port), "-ws", "", "-http", "")
	await("READY=1")
	await("WATCHDOG=1")
	p.Signal(t, syscall.SIGHUP)
	await("RELOADING=1")
	await("READY=1")
	p.Signal(t, syscall.SIGTERM)
	await("STOPPING=1")
	require.Zero(t, p.Exit(t))
}

func TestReloadDoesNotReportAWaitingNodeAsReady(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "notify")
	l, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket, Net: "unixgram"})
	require.NoError(t, err)
	defer func() { _ = l.Close() }()
	ports := programtest.FreePorts(t, 4)
	p := shoal.StartIn(t, t.TempDir(), []string{"NOTIFY_SOCKET=" + socket}, "-node-name", "c01",
		"-raft-expect", "3", "-tcp", fmt.Sprint("127.0.0.1:", ports[0]), "-ws", "", "-http", "",
		"-gossip-port", fmt.Sprint(ports[1]), "-raft-port", fmt.Sprint(ports[2]),
		"-grpc-port", fmt.Sprint(ports[3]))
	p.Await(t, "waiting for the cluster")
	p.Signal(t, syscall.SIGHUP)
	p.Await(t, "reloaded")
	p.Signal(t, syscall.SIGTERM)
	require.Zero(t, p.Exit(t))
	require.NoError(t, l.SetReadDeadline(time.Now().Add(20*time.Second)))
	first := make([]byte, 1000)
	n, err := l.Read(first)
	require.NoError(t, err)
	require.Equal(t, "STOPPING=1", string(first[:n]))
}
