package shoalctl

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/ipnet"
	"github.com/shoalmq/shoal/internal/base/textfile"
	api "github.com/shoalmq/shoal/internal/operate/adminapi"
)

const (
	defaultServer = "http://127.0.0.1:8080"
	probeTimeout  = 5 * time.Second
	maxError      = 64 << 10 // bytes
)

// connection is the server that has answered, and the token for it.
type connection struct {
	client *http.Client
	server string
	token  string
	noFile error // why the server's token file could not be read
}

// connect finds the first server that answers.
func (c *ctl) connect(ctx context.Context) (*connection, error) {
	if c.conn != nil {
		return c.conn, nil
	}
	conn, err := c.newConnection()
	if err != nil {
		return nil, exitf(statusUsage, "%v", err)
	}
	var failures []string
	for server := range strings.SplitSeq(cmp.Or(c.servers, c.getenv("SHOALCTL_SERVER"),
		defaultServer), ",") {
		u, err := parseServer(strings.TrimSpace(server))
		if err != nil {
			return nil, err
		}
		conn.server = strings.TrimSuffix(u.String(), "/")
		caller, err := conn.probe(ctx, min(c.timeout, probeTimeout))
		if err != nil {
			failures = append(failures, fmt.Sprintf("%s: %v", conn.server, err))
			continue
		}
		if conn.token == "" && ipnet.IsLoopback(u.Host) {
			conn.readToken(caller.TokenFile)
		}
		c.conn = conn
		return conn, nil
	}
	return nil, exitf(statusUnreachable, "no server answers (%s); --server names any other node, "+
		"by the address of its flag -http", strings.Join(failures, "; "))
}

func (c *ctl) newConnection() (conn *connection, err error) {
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, ExpectContinueTimeout: time.Second,
	}
	if ca := cmp.Or(c.ca, c.getenv("SHOALCTL_CA")); ca != "" {
		roots, _, err := textfile.ReadAuthorities(ca)
		if err != nil {
			return nil, fmt.Errorf("--ca: %w", err)
		}
		transport.TLSClientConfig = &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}
	}
	conn = &connection{
		token: strings.TrimSpace(c.getenv("SHOALCTL_TOKEN")),
		client: &http.Client{
			Transport: transport,
			// A redirect would turn a POST into a GET, or take the token elsewhere.
			CheckRedirect: func(*http.Request, []*http.Request) error {
				return http.ErrUseLastResponse
			},
		},
	}
	if path := cmp.Or(c.tokenFile, c.getenv("SHOALCTL_TOKEN_FILE")); path != "" {
		conn.token, err = textfile.ReadSecret(path)
		if err != nil {
			return nil, fmt.Errorf("--token-file: %w", err)
		}
	}
	if strings.ContainsAny(conn.token, "\r\n") {
		return nil, errors.New("the token has several lines; give only the token itself")
	}
	return conn, nil
}

func parseServer(server string) (*url.URL, error) {
	if strings.HasPrefix(server, ":") {
		server = "127.0.0.1" + server
	}
	if !strings.Contains(server, "://") {
		server = "http://" + server
	}
	u, err := url.Parse(server)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || u.User != nil ||
		u.RawQuery+u.Fragment != "" {
		return nil, exitf(statusUsage, "--server: write URLs such as %s, without credentials",
			defaultServer)
	}
	return u, nil
}

// probe checks that the server is Shoal before it gets the token.
func (conn *connection) probe(ctx context.Context, timeout time.Duration,
) (caller api.Caller, _ error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, conn.server+api.Prefix+"/caller",
		http.NoBody)
	if err != nil {
		return caller, err
	}
	answer, err := conn.client.Do(r)
	if errors.Is(err, context.DeadlineExceeded) {
		return caller, fmt.Errorf("no answer within %v", timeout)
	} else if err != nil {
		return caller, errors.Unwrap(err) // without the URL
	}
	defer func() { _ = answer.Body.Close() }()
	if json.NewDecoder(io.LimitReader(answer.Body, maxError)).Decode(&caller) != nil ||
		caller.Role == "" {
		return caller, fmt.Errorf("it answers %s, and is not the HTTP API of Shoal, is an older "+
			"version, or expects https", answer.Status)
	}
	return caller, nil
}

// readToken reads the file that a server on this machine has named. Any program can listen on a
// port, so only a file with the name and the contents that Shoal writes is accepted.
func (conn *connection) readToken(path string) {
	if filepath.Base(path) != api.TokenFileName {
		return
	}
	token, err := textfile.ReadSecret(path)
	conn.noFile = err
	if strings.HasPrefix(token, "shoal_") {
		conn.token = token
	}
}

// send sends a request, and returns the body of a successful response. in may be nil. It becomes
// the query of GET and DELETE. For POST it is the body: an io.Reader as it is, and else as JSON.
func (c *ctl) send(ctx context.Context, method, path string, in any) (io.ReadCloser, error) {
	conn, err := c.connect(ctx)
	if err != nil {
		return nil, err
	}
	body, isStream := in.(io.Reader)
	switch {
	case in == nil || isStream:
	case method == http.MethodPost:
		data, err := json.Marshal(in)
		if err != nil {
			return nil, err
		}
		body = bytes.NewReader(data)
	default:
		path += "?" + api.Query(in).Encode()
	}
	r, err := http.NewRequestWithContext(ctx, method, conn.server+api.Prefix+path, body)
	if err != nil {
		return nil, err
	}
	if conn.token != "" {
		r.Header.Set("Authorization", "Bearer "+conn.token)
	}
	if isStream {
		r.Header.Set("Expect", "100-continue") // a refusal then comes before the upload
	}
	answer, err := conn.client.Do(r)
	if err != nil {
		return nil, conn.lost(ctx, errors.Unwrap(err))
	}
	if answer.StatusCode != http.StatusOK {
		defer func() { _ = answer.Body.Close() }()
		return nil, conn.refusal(answer)
	}
	return answer.Body, nil
}

// lost returns the error for a connection that has failed.
func (conn *connection) lost(ctx context.Context, err error) error {
	return exitf(statusUnreachable, "the answer of %s is missing or incomplete: %v", conn.server,
		cmp.Or(context.Cause(ctx), err))
}

// unknownRequest matches the errors of a server that is older than this program.
var unknownRequest = regexp.MustCompile(
	`^(there is no such path|there is no parameter|this path takes only)`)

func (conn *connection) refusal(answer *http.Response) error {
	var refused api.Error
	_ = json.NewDecoder(io.LimitReader(answer.Body, maxError)).Decode(&refused) // not from a proxy
	text := cmp.Or(refused.Error, conn.server+" answers "+answer.Status)
	if unknownRequest.MatchString(text) {
		return exitf(statusFailed, "%s runs an earlier version, which cannot do this; upgrade it, or "+
			"ask another node (%s)", conn.server, text)
	}
	switch answer.StatusCode {
	case http.StatusBadRequest:
		return exitf(statusUsage, "%s", text)
	case http.StatusNotFound:
		return exitf(statusNotFound, "%s", text)
	case http.StatusUnauthorized, http.StatusForbidden:
		if conn.token == "" {
			return conn.needsToken()
		}
		return exitf(statusDenied, "%s", text)
	}
	return exitf(statusFailed, "%s", text)
}

func (conn *connection) needsToken() error {
	text := "this needs a token: use --token-file or SHOALCTL_TOKEN. The server writes one to " +
		api.TokenFileName + " in its -data-dir"
	if conn.noFile != nil {
		text += fmt.Sprintf(" (%v)", conn.noFile)
	}
	return exitf(statusDenied, "%s", text)
}

// await sends a request, and waits for its result however long it takes.
func await[Out any](ctx context.Context, c *ctl, method, path string, in any) (out Out, _ error) {
	body, err := c.send(ctx, method, path, in)
	if err != nil {
		return out, err
	}
	defer func() { _ = body.Close() }()
	if err := json.NewDecoder(body).Decode(&out); err != nil {
		return out, c.conn.lost(ctx, err)
	}
	return out, nil
}

// call is await with the timeout.
func call[Out any](ctx context.Context, c *ctl, method, path string, in any) (Out, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, c.timeout, c.silence())
	defer cancel()
	return await[Out](ctx, c, method, path, in)
}

func get[Out any](ctx context.Context, c *ctl, path string, in any) (Out, error) {
	return call[Out](ctx, c, http.MethodGet, path, in)
}

func (c *ctl) silence() error { return fmt.Errorf("it was silent for %v (--timeout)", c.timeout) }

// act sends a request without a result, and reports that it is done.
func (c *ctl) act(ctx context.Context, method, path string, in any, format string, args ...any,
) error {
	if _, err := call[struct{}](ctx, c, method, path, in); err != nil {
		return err
	}
	return c.done(struct{}{}, format, args...)
}

// download calls read with the body of a response, which may take as long as it makes progress.
func (c *ctl) download(ctx context.Context, path string, in any, read func(io.Reader) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	w := &watched{
		timeout: c.timeout, timer: time.AfterFunc(c.timeout, func() { cancel(c.silence()) }),
	}
	defer w.timer.Stop()
	body, err := c.send(ctx, http.MethodGet, path, in)
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()
	w.body = body
	err = read(w)
	if err != nil && w.failed != nil {
		// A server cannot send an error after its answer has started.
		return c.conn.lost(ctx, fmt.Errorf("%w; the log of the server may have the reason", w.failed))
	}
	return err
}

// watched is a body whose timer runs during each Read.
type watched struct {
	body    io.Reader
	timer   *time.Timer
	timeout time.Duration
	failed  error
}

func (w *watched) Read(p []byte) (int, error) {
	w.timer.Reset(w.timeout)
	defer w.timer.Stop()
	n, err := w.body.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		w.failed = err
	}
	return n, err
}
