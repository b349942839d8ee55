//go:build integration

package main

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/eclipse/paho.golang/paho"
	"github.com/stretchr/testify/require"
)

// With this variable, the test binary is the example.
const asProgram = "SHOAL_TEST_EXAMPLE"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	m.Run()
}

// command returns the example as a command that has its temporary files in tmp.
func command(t *testing.T, tmp string, args ...string) *exec.Cmd {
	t.Helper()
	if testing.Short() {
		t.Skip("it starts a process")
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], args...)
	cmd.Env = append(os.Environ(), asProgram+"=1", "TMPDIR="+tmp)
	return cmd
}

// start runs the example until it serves, and returns what it has written. stop is Ctrl-C.
func start(t *testing.T, tmp string, args ...string) (output string, stop func()) {
	t.Helper()
	if runtime.GOOS == "windows" {
		t.Skip("a test cannot send Ctrl-C there")
	}
	if err := checkFree([]string{"127.0.0.1:1883", "127.0.0.1:1885", "127.0.0.1:1887"}); err != nil {
		t.Skip(err)
	}
	cmd := command(t, tmp, args...)
	stderr, err := cmd.StderrPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // after a failure, the end of the test has killed it
	lines := bufio.NewReader(stderr)
	for !strings.Contains(output, "Ctrl-C ends it") {
		line, err := lines.ReadString('\n')
		output += line
		require.NoError(t, err, output)
	}
	return output, func() {
		require.NoError(t, cmd.Process.Signal(os.Interrupt))
		rest, _ := io.ReadAll(lines) // Wait reports a failure
		require.NoError(t, cmd.Wait(), "%s", rest)
	}
}

// connect connects a client with a persistent session. The channel gets its payloads.
func connect(t *testing.T, port int, clientID string) (*paho.Client, <-chan string) {
	t.Helper()
	conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port))
	require.NoError(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	payloads := make(chan string, 10)
	c := paho.NewClient(paho.ClientConfig{Conn: conn})
	c.AddOnPublishReceived(func(p paho.PublishReceived) (bool, error) {
		payloads <- string(p.Packet.Payload)
		return true, nil
	})
	_, err = c.Connect(t.Context(), &paho.Connect{
		ClientID: clientID, Properties: &paho.ConnectProperties{SessionExpiryInterval: new(uint32(600))},
	})
	require.NoError(t, err)
	return c, payloads
}

func subscribe(t *testing.T, c *paho.Client) {
	t.Helper()
	filters := []paho.SubscribeOptions{{Topic: "hello/#", QoS: 1}}
	_, err := c.Subscribe(t.Context(), &paho.Subscribe{Subscriptions: filters})
	require.NoError(t, err)
}

func publish(t *testing.T, port int, payload string) {
	t.Helper()
	c, _ := connect(t, port, fmt.Sprint("publisher", port))
	_, err := c.Publish(t.Context(), &paho.Publish{Topic: "hello/shoal", QoS: 1, Payload: []byte(payload)})
	require.NoError(t, err)
	require.NoError(t, c.Disconnect(&paho.Disconnect{}))
}

var dashboardLink = regexp.MustCompile(`The dashboard: (http://127\.0\.0\.1:\d+)/#token=(shoal_\w+)`)

func get(t *testing.T, url, token string) string {
	t.Helper()
	r, err := http.NewRequest(http.MethodGet, url, http.NoBody)
	require.NoError(t, err)
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	answer, err := http.DefaultClient.Do(r)
	require.NoError(t, err)
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, answer.StatusCode, "%s", body)
	return string(body)
}

func TestWithoutArguments(t *testing.T) {
	if l, err := net.Listen("tcp", "127.0.0.1:8080"); err == nil { // so the dashboard takes another port
		defer l.Close()
	}
	tmp := t.TempDir()
	output, stop := start(t, tmp)
	for _, line := range []string{
		"the data is temporary", "found leader leader=c01", "node joined node=c01\n",
		"attached listener address=127.0.0.1:1885 protocol=tcp", "shoal server started",
		"mosquitto_sub -h 127.0.0.1 -p 1883 ", "mosquitto_pub -h 127.0.0.1 -p 1887 ",
	} {
		require.Contains(t, output, line)
	}
	subscriber, payloads := connect(t, 1883, "subscriber")
	subscribe(t, subscriber)
	for _, port := range []int{1883, 1885, 1887} {
		publish(t, port, fmt.Sprint(port))
		require.Equal(t, fmt.Sprint(port), <-payloads)
	}

	link := dashboardLink.FindStringSubmatch(output)
	require.NotNil(t, link, output)
	require.Contains(t, get(t, link[1]+"/api/v2/clients", link[2]), `"subscriber"`)
	require.Contains(t, get(t, link[1]+"/api/v2/caller", ""), `/operator.token"`, "for shoalctl")

	refusal, err := command(t, tmp).CombinedOutput()
	require.EqualError(t, err, "exit status 1")
	require.Regexp(t, `^cluster: 127.0.0.1:1883 is already in use .*\n$`, string(refusal))

	stop()
	left, err := os.ReadDir(tmp)
	require.NoError(t, err)
	require.Empty(t, left)
}

func TestDataDir(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	first, stop := start(t, t.TempDir(), "-data-dir", dir)
	subscriber, _ := connect(t, 1883, "subscriber")
	subscribe(t, subscriber)
	require.NoError(t, subscriber.Disconnect(&paho.Disconnect{}))
	publish(t, 1887, "kept")
	stop()

	// Each release keeps its data under these names, so that later ones find it.
	for _, name := range []string{"c01", "c02", "c03"} {
		require.DirExists(t, filepath.Join(dir, name, "raft"))
	}
	require.FileExists(t, filepath.Join(dir, "operator.token"))

	second, stop := start(t, t.TempDir(), "-data-dir", dir)
	require.Equal(t, dashboardLink.FindStringSubmatch(first)[2], dashboardLink.FindStringSubmatch(second)[2])
	_, payloads := connect(t, 1885, "subscriber")
	require.Equal(t, "kept", <-payloads)
	stop()
}

func TestOtherArgumentsLeadToTheServer(t *testing.T) {
	for _, args := range []string{"-node-name c01", "-conf node1.yml", "node1.yml"} {
		output, err := command(t, t.TempDir(), strings.Fields(args)...).CombinedOutput()
		require.EqualError(t, err, "exit status 2")
		require.Contains(t, string(output), "use the server cmd/shoal")
	}
}
