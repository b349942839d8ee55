//go:build integration

package processtest

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/testservers"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

const comqttFiles = "../../../internal/server/config/testdata/comqtt"

// comqttFile returns the path of a copy of one of comqtt's files, in which some values are
// replaced.
func comqttFile(t *testing.T, name string, replaced ...string) string {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(comqttFiles, name))
	require.NoError(t, err)
	for i := 0; i < len(replaced); i += 2 {
		require.Contains(t, string(content), replaced[i])
	}
	return writeAt(t, filepath.Join(t.TempDir(), name),
		strings.NewReplacer(replaced...).Replace(string(content)))
}

// comqtt's auth-redis.yml works with the users and rules in comqtt's README.
func TestComqttRedisUsers(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t)
	for _, words := range [][]string{
		{"HSET", "comqtt-auth", "zhangsan", `'{"password":"321654","allow":true}'`},
		{"HSET", "comqtt-auth", "lisi", `'{"password":"321654","allow":false}'`},
	} {
		_, err := server.Redis(words...)
		require.NoError(t, err)
	}
	requireUsers(t, "1", comqttFile(t, "auth-redis.yml", "127.0.0.1:6379", server.Addr()))
}

// With auth.recheck, a user who is deleted from Redis is disconnected.
func TestUserWhoIsRemovedFromRedisIsDisconnected(t *testing.T) {
	t.Parallel()
	server := testservers.Redis(t)
	_, err := server.Redis("HSET", "comqtt-auth", "zhangsan", `'{"password":"321654","allow":true}'`)
	require.NoError(t, err)
	port := programtest.FreePorts(t, 1)[0]
	p := shoal.StartIn(t, t.TempDir(), []string{"SHOAL_AUTH_RECHECK=100ms"},
		"-tcp", fmt.Sprint("127.0.0.1:", port), "-ws", "", "-http", "", "-storage-way", "0",
		"-auth-way", "1", "-auth-ds", "1",
		"-auth-path", comqttFile(t, "auth-redis.yml", "127.0.0.1:6379", server.Addr()))
	p.Await(t, started)
	client := programtest.ConnectURL(t, fmt.Sprintf("tcp://zhangsan:321654@127.0.0.1:%d", port),
		"client", false)
	requireStaysConnected(t, client)
	_, err = server.Redis("HDEL", "comqtt-auth", "zhangsan")
	require.NoError(t, err)
	require.Eventually(t, func() bool { return !client.Connected() }, timelimit.Of(time.Minute),
		50*time.Millisecond)
	p.Interrupt(t)
}

// requireUsers starts a broker with a datasource, and checks that it accepts zhangsan with the
// right password and nobody else.
func requireUsers(t *testing.T, datasource, path string) {
	t.Helper()
	port := programtest.FreePorts(t, 1)[0]
	p := shoal.Start(t, "-tcp", fmt.Sprint("127.0.0.1:", port), "-ws", "", "-http", "",
		"-auth-way", "1", "-auth-ds", datasource, "-auth-path", path)
	p.Await(t, started)
	require.NoError(t, connectAs(t, port, "zhangsan", "321654"))
	require.Error(t, connectAs(t, port, "zhangsan", "x"))
	require.Error(t, connectAs(t, port, "lisi", "321654"))
	require.Error(t, connectAs(t, port, "", ""))
	p.Interrupt(t)
}

// The files of mosquitto need no other setting, and a change takes effect while the program runs.
func TestFilesOfMosquitto(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	hashes, err := os.ReadFile("../../../auth/file/testdata/mosquitto_passwd")
	require.NoError(t, err)
	users := writeAt(t, filepath.Join(dir, "passwd"), string(hashes))
	rules := writeAt(t, filepath.Join(dir, "acl"), "topic read news/#\nuser ann\ntopic home/#\n")
	port := programtest.FreePorts(t, 1)[0]
	p := shoal.Start(t, "-tcp", fmt.Sprint("127.0.0.1:", port), "-ws", "", "-http", "",
		"-password-file", users, "-acl-file", rules, "-allow-anonymous")
	p.Await(t, started)
	require.Error(t, connectAs(t, port, "ann", "wrong"))
	login := url.UserPassword("ann", "päss word")
	ann := programtest.ConnectURL(t, fmt.Sprint("tcp://", login, "@127.0.0.1:", port), "a", false)
	ann.Subscribe(1, "#")
	guest := programtest.Connect(t, port, "guest", false)
	guest.Publish(1, "home/door", "guest")
	ann.Publish(1, "news/today", "ann")
	ann.Publish(1, "home/door", "ann")
	ann.ExpectPublish("home/door", "ann")

	writeAt(t, users, strings.Replace(string(hashes), "ann:", "anna:", 1))
	require.Eventually(t, func() bool { return !ann.Connected() }, wait, tick)
	p.Interrupt(t)

	// Without a password_file, clients have the permissions of the name that they give.
	p = shoal.Start(t, "-tcp", fmt.Sprint("127.0.0.1:", port), "-ws", "", "-http", "",
		"-acl-file", rules)
	p.Await(t, started)
	ann = programtest.ConnectURL(t, fmt.Sprint("tcp://ann:any@127.0.0.1:", port), "a", false)
	ann.Subscribe(1, "#")
	ann.Publish(1, "news/today", "ann")
	ann.Publish(1, "home/door", "ann")
	ann.ExpectPublish("home/door", "ann")
	p.Interrupt(t)

	for says, args := range map[string][]string{
		"nobody could connect":    {"-acl-file", rules, "-allow-anonymous=false"},
		"set only one of them":    {"-password-file", users, "-auth-way", "1"},
		filepath.Join(dir, "acl"): {"-password-file", rules},
	} {
		status, _, stderr := shoal.Output(t, "", append(args, "-check")...)
		require.Equal(t, 2, status, args)
		require.Contains(t, stderr, says)
	}
}

// comqtt's blacklist.yml is applied before the users of a file.
func TestComqttBlacklist(t *testing.T) {
	t.Parallel()
	_, hash, _ := shoal.Output(t, "pw\n", "-hash-password")
	dir := t.TempDir()
	users := writeAt(t, filepath.Join(dir, "users.yml"),
		"users: {ann: {password: '"+strings.TrimSpace(hash)+"', rules: [{allow: both, topic: '#'}]}}\n")
	list := writeAt(t, filepath.Join(dir, "blacklist.yml"),
		"auth: [{username: ann, client: bad*, allow: false}]\n")
	port := programtest.FreePorts(t, 1)[0]
	conf := writeAt(t, filepath.Join(dir, "x.yml"),
		"mqtt: {tcp: '127.0.0.1:"+strconv.Itoa(port)+"', ws: '', http: ''}\ndata-dir: "+dir+
			"\nauth: {way: 1, datasource: 5, conf-path: "+users+", blacklist-path: "+list+"}\n")
	p := shoal.Start(t, "-conf", conf)
	p.Await(t, started)
	require.NoError(t, connectAs(t, port, "ann", "pw"))
	writeAt(t, list, "auth: [{username: ann, allow: false}]\n")
	p.Await(t, "blacklist.yml")
	require.Eventually(t, func() bool { return connectAs(t, port, "ann", "pw") != nil }, wait, tick)
	p.Interrupt(t)
}

var wait = timelimit.Of(20 * time.Second)

const tick = 50 * time.Millisecond

// comqtt's auth-http.yml works with a service that uses TLS. The service accepts a client with the
// body 1.
func TestComqttHTTPService(t *testing.T) {
	t.Parallel()
	service := func(w http.ResponseWriter, r *http.Request) {
		var asked struct{ User, Password string }
		_ = json.NewDecoder(r.Body).Decode(&asked)
		switch {
		case strings.HasSuffix(r.URL.Path, "/acl"):
			_, _ = io.WriteString(w, `{"a/#":3}`)
		case asked.User == "zhangsan" && asked.Password == "321654":
			_, _ = io.WriteString(w, "1")
		default:
			_, _ = io.WriteString(w, "0")
		}
	}
	plain := httptest.NewServer(http.HandlerFunc(service))
	defer plain.Close()
	requireUsers(t, "4", comqttFile(t, "auth-http.yml", "http://localhost:8080", plain.URL))

	secure := httptest.NewTLSServer(http.HandlerFunc(service))
	defer secure.Close()
	ca := writeAt(t, filepath.Join(t.TempDir(), "ca.pem"),
		string(pem.EncodeToMemory(&pem.Block{
			Type:  "CERTIFICATE",
			Bytes: secure.Certificate().Raw,
		})))
	requireUsers(t, "4", comqttFile(t, "auth-http.yml", "http://localhost:8080", secure.URL,
		"tls-enable: false", "tls-enable: true\ntls-ca: "+ca+"\n#"))
}

// With review-url and auth.recheck, a client is disconnected when the HTTP service refuses it. The
// metrics of the program count this.
func TestHTTPServiceThatRefusesAConnectedClient(t *testing.T) {
	t.Parallel()
	var refused atomic.Bool
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/review" && refused.Load() {
			_, _ = io.WriteString(w, "0")
			return
		}
		_, _ = io.WriteString(w, "1")
	}))
	defer service.Close()
	ports := programtest.FreePorts(t, 2)
	p := shoal.StartIn(t, t.TempDir(), []string{"SHOAL_AUTH_RECHECK=100ms"},
		"-tcp", fmt.Sprint("127.0.0.1:", ports[0]), "-ws", "",
		"-http", fmt.Sprint("127.0.0.1:", ports[1]), "-storage-way", "0",
		"-auth-way", "1", "-auth-ds", "4",
		"-auth-path", comqttFile(t, "auth-http.yml", "http://localhost:8080", service.URL,
			"tls-enable: false", "review-url: "+service.URL+"/review"))
	p.Await(t, started)
	client := programtest.ConnectURL(t, fmt.Sprintf("tcp://ann:x@127.0.0.1:%d", ports[0]),
		"client", false)
	requireStaysConnected(t, client)
	refused.Store(true)
	require.Eventually(t, func() bool { return !client.Connected() }, wait, tick)
	a, err := http.Get(fmt.Sprintf("http://127.0.0.1:%d/metrics", ports[1]))
	require.NoError(t, err)
	defer func() { _ = a.Body.Close() }()
	body, err := io.ReadAll(a.Body)
	require.NoError(t, err)
	require.Regexp(t, "(?m)^shoal_auth_revoked_total [1-9]", string(body))
	p.Interrupt(t)
}

// requireStaysConnected checks a client for a second. require.Never would not do: it may return
// while its last check still uses the client.
func requireStaysConnected(t *testing.T, client *mqtttest.Client) {
	t.Helper()
	for began := time.Now(); time.Since(began) < time.Second; time.Sleep(tick) {
		require.True(t, client.Connected())
	}
}
