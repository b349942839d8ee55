package admin_test

import (
	"bytes"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/packets"
)

const (
	operator = "the-operators-long-secret-token"
	reader   = "short-read-token"
)

// face sends requests to a handler, and checks each response against the OpenAPI document.
type face struct {
	t        *testing.T
	h        *admin.Handler
	patterns *http.ServeMux
	log      bytes.Buffer
	done     *sync.Map // the patterns that have had the status 200
}

func newFace(t *testing.T, cfg admin.Config) *face {
	t.Helper()
	f := &face{t: t, patterns: http.NewServeMux(), done: new(sync.Map)}
	cfg.Logger = slog.New(slog.NewTextHandler(&f.log, nil))
	cfg.Tokens = []admin.Token{
		{Name: "olga", Role: admin.RoleOperate, Secret: operator},
		{Name: "rita", Role: admin.RoleRead, Secret: reader},
	}
	var err error
	f.h, err = admin.New(cfg)
	require.NoError(t, err)
	for _, r := range f.h.Routes() {
		f.patterns.Handle(r.Pattern, f.h)
	}
	return f
}

// send sends a request from this machine. line is the method and the path.
func (f *face) send(token, line, body string, change ...func(*http.Request),
) *httptest.ResponseRecorder {
	f.t.Helper()
	method, path, _ := strings.Cut(line, " ")
	r := httptest.NewRequestWithContext(f.t.Context(), method, "http://localhost"+path,
		strings.NewReader(body))
	r.RemoteAddr = "127.0.0.1:4711"
	if token != "" {
		bearer(token)(r)
	}
	for _, c := range change {
		c(r)
	}
	w := httptest.NewRecorder()
	f.h.ServeHTTP(w, r)
	if _, pattern := f.patterns.Handler(r); pattern != "" {
		require.NoError(f.t, conforms(pattern, w.Code, w.Header(), w.Body.Bytes()), line)
		if w.Code == http.StatusOK {
			f.done.Store(pattern, true)
		}
	}
	return w
}

// expect sends a request of the operator, and checks the status and parts of the response.
func (f *face) expect(status int, line, body string, parts ...string) string {
	f.t.Helper()
	w := f.send(operator, line, body)
	require.Equal(f.t, status, w.Code, "%s: %s", line, w.Body)
	for _, part := range parts {
		require.Contains(f.t, w.Body.String(), part, line)
	}
	return w.Body.String()
}

func (f *face) ok(line, body string, parts ...string) string {
	f.t.Helper()
	return f.expect(http.StatusOK, line, body, parts...)
}

func parse[T any](t *testing.T, text string) (v T) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(text), &v))
	return v
}

// connect connects an MQTT 5 client with a persistent session and a will.
func connect(t *testing.T, conn net.Conn, id string) *mqtttest.Client {
	t.Helper()
	c := mqtttest.New(t, conn, packets.V5)
	c.Connect(&packets.Connect{
		ClientID: id, UserName: packets.Some("ann"),
		Properties: packets.Properties{SessionExpiryInterval: packets.Some[uint32](3600)},
		Will:       &packets.Will{TopicName: "gone", Payload: []byte("secret will")},
	})
	return c
}

func header(key, value string) func(*http.Request) {
	return func(r *http.Request) { r.Header.Set(key, value) }
}
