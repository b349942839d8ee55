//go:build integration

package growthtest

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/testkit/programtest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
)

const token = "the-token-of-the-growth-test"

// patience is how long a row waits for anything.
var patience = timelimit.Of(time.Minute)

func (r *run) address() string { return fmt.Sprint("127.0.0.1:", programtest.FreePorts(r, 1)[0]) }

func (r *run) file(name, text string) string {
	path := filepath.Join(r.TempDir(), name)
	require.NoError(r, os.WriteFile(path, []byte(text), 0o600))
	return path
}

// lines repeats a format with the numbers below n.
func lines(n int, format string) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, format+"\n", i)
	}
	return text.String()
}

func (r *run) await(what string, isSo func() bool) {
	for end := time.Now().Add(patience); !isSo(); time.Sleep(10 * time.Millisecond) {
		require.True(r, time.Now().Before(end), what)
	}
}

func (r *run) awaitListener(p *programtest.Process, address string) {
	r.pid = p.PID()
	r.await("the broker listens", func() bool {
		_, err := os.Stat(fmt.Sprint("/proc/", r.pid))
		require.NoError(r, err, "the broker has ended")
		c, err := new(net.Dialer).DialContext(r.Context(), "tcp", address)
		return err == nil && c.Close() == nil
	})
}

// child returns a command that also ends if the test is killed.
func (r *run) child(path string, args ...string) *exec.Cmd {
	cmd := exec.Command(path, args...)
	cmd.Env = append(os.Environ(), profileVariable+"="+r.profilePath())
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// serve starts the server with a configuration, and makes it the broker that is measured.
func (r *run) serve(config string, args ...string) {
	r.mqtt, r.http = r.address(), r.address()
	config += "\nmqtt: {ws: '', info: {operator-token: " + token + "}}\n"
	if strings.Contains(config, "sources: {devices:") {
		config = strings.Replace(config, "mqtt: {", "mqtt: {sources: [devices], ", 1)
	}
	r.awaitListener(server.StartBy(r, r.child, append([]string{
		"-conf", r.file("shoal.yml", config), "-tcp", r.mqtt, "-http", r.http,
	}, args...)...), r.http)
	r.await("the server is ready", func() bool {
		status, _ := r.try(http.MethodGet, "/readyz", "")
		return status == http.StatusOK
	})
}

// try returns the status 0 if a request fails.
func (r *run) try(method, path, body string) (status int, answer []byte) {
	request, err := http.NewRequestWithContext(r.Context(), method, "http://"+r.http+path,
		strings.NewReader(body))
	if err != nil {
		return 0, []byte(err.Error())
	}
	request.Header.Set("Authorization", "Bearer "+token)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, []byte(err.Error())
	}
	defer response.Body.Close()
	answer, _ = io.ReadAll(response.Body) // the caller notices a part that is missing
	return response.StatusCode, answer
}

func (r *run) mosquitto(config string) {
	path, err := exec.LookPath("mosquitto")
	if err != nil {
		r.Skip(err)
	}
	r.isOther = true
	r.mqtt = r.address()
	host, port, _ := net.SplitHostPort(r.mqtt)
	config += "\nlistener " + port + " " + host + "\nallow_anonymous true\nmax_queued_messages 0\n" +
		"set_tcp_nodelay true\nlog_dest none\nuser root\n"
	cmd := r.child(path, "-c", r.file("mosquitto.conf", config))
	r.awaitListener(programtest.StartCommand(r, cmd), r.mqtt)
}

// embed starts a program that has a broker with one of hooks.
func (r *run) embed(hook string) {
	r.mqtt = r.address()
	r.awaitListener(embedded.StartBy(r, r.child, r.mqtt, hook), r.mqtt)
}

var quiet = shoal.WithLogger(slog.New(slog.DiscardHandler))

func runEmbedded(args []string) int {
	b, err := shoal.New(append(hooks[args[1]], shoal.WithListen("tcp://"+args[0]), quiet)...)
	if err == nil {
		err = b.Run(context.Background())
	}
	fmt.Fprintln(os.Stderr, err)
	return 1
}

var hooks = map[string][]shoal.Option{
	"none":                {shoal.WithAnonymous()},
	"authorizer":          {shoal.WithAuthenticator(authorizer{})},
	"publish-interceptor": {shoal.WithAnonymous(), shoal.WithHook(publishInterceptor{})},
	"deliver-interceptor": {shoal.WithAnonymous(), shoal.WithHook(deliverInterceptor{})},
	"publish-observer":    {shoal.WithAnonymous(), shoal.WithHook(publishObserver{})},
	"ack-observer":        {shoal.WithAnonymous(), shoal.WithHook(ackObserver{})},
}

// These hooks do nothing.
type (
	authorizer         struct{}
	publishInterceptor struct{}
	deliverInterceptor struct{}
	publishObserver    struct{}
	ackObserver        struct{}
)

func (authorizer) Authenticate(context.Context, *shoal.Credentials) (*shoal.Principal, error) {
	return new(shoal.Principal), nil
}

func (authorizer) Authorize(context.Context, *shoal.AccessRequest) error { return nil }

func (publishInterceptor) InterceptPublish(context.Context, *shoal.PublishEvent) error { return nil }

func (deliverInterceptor) InterceptDeliver(context.Context, *shoal.DeliverEvent) error { return nil }

func (publishObserver) Published(shoal.PublishedEvent) {}

func (ackObserver) MessageAcknowledged(shoal.AcknowledgedEvent) {}
