package http_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/authtest"
	authhttp "github.com/shoalmq/shoal/auth/http"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/testkit/longtest"
	"github.com/shoalmq/shoal/internal/testkit/mqtttest"
	"github.com/shoalmq/shoal/internal/testkit/timelimit"
	"github.com/shoalmq/shoal/packets"
)

var passwords = map[string]string{
	authtest.User:      authtest.Password,
	authtest.PlainUser: authtest.PlainPassword,
}

// fields returns the fields of a request in any format.
func fields(t testing.TB, r *http.Request) map[string]string {
	m := make(map[string]string)
	body, err := io.ReadAll(r.Body)
	if err != nil {
		t.Error(err)
	}
	var form url.Values
	switch {
	case r.Method == http.MethodGet:
		form, err = url.ParseQuery(r.URL.RawQuery)
	case r.Header.Get("Content-Type") == "application/json":
		err = json.Unmarshal(body, &m)
	default:
		form, err = url.ParseQuery(string(body))
	}
	if err != nil {
		t.Error(err)
	}
	for k := range form {
		m[k] = form.Get(k)
	}
	return m
}

// service returns a service with the users of package authtest.
type service struct {
	*httptest.Server
	mode  atomic.Value // "", "down", "stall"
	conns atomic.Int64
	asked sync.Map // path → *atomic.Int64
	gone  chan struct{}
}

func serve(t testing.TB, handle func(w http.ResponseWriter, r *http.Request,
	f map[string]string),
) *service {
	s := &service{gone: make(chan struct{})}
	s.mode.Store("")
	s.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter,
		r *http.Request,
	) {
		switch s.mode.Load() {
		case "down":
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		case "stall":
			select {
			case <-r.Context().Done():
			case <-s.gone:
			}
			return
		}
		n, _ := s.asked.LoadOrStore(r.URL.Path, new(atomic.Int64))
		n.(*atomic.Int64).Add(1)
		handle(w, r, fields(t, r))
	}))
	s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			s.conns.Add(1)
		}
	}
	s.Start()
	t.Cleanup(func() {
		close(s.gone)
		s.Close()
	})
	return s
}

func (s *service) count(path string) int64 {
	n, ok := s.asked.Load(path)
	if !ok {
		return 0
	}
	return n.(*atomic.Int64).Load()
}

// modern responds in the format of this package.
func modern(w http.ResponseWriter, r *http.Request, f map[string]string) {
	switch r.URL.Path {
	case "/auth":
		if want, ok := passwords[f["user_name"]]; !ok || want != f["password"] {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		fmt.Fprint(w, `{"result":"allow"}`)
	case "/acl":
		if f["name"] == authtest.User {
			fmt.Fprint(w, `[{"allow":"both","topic":"a/%u/#"},{"deny":"both","topic":"a/ann/secret"},`+
				`{"allow":"subscribe","topic":"news/+"},{"allow":"publish","topic":"up/+"}]`)
			return
		}
		w.WriteHeader(http.StatusNoContent)
	case "/topic":
		if f["user_name"] != authtest.User {
			fmt.Fprint(w, `{"result":"ignore"}`)
			return
		}
		list, err := acl.Compile(acl.DenyWins, authtest.Rules())
		if err != nil {
			panic(err)
		}
		action := shoal.ActionPublish
		if f["action"] == "subscribe" {
			action = shoal.ActionSubscribe
		}
		d := list.For(acl.Client{}).Decide(&shoal.AccessRequest{Action: action, Topic: f["topic"]})
		fmt.Fprintf(w, `{"result":%q}`, map[acl.Decision]string{
			acl.Allowed: "allow",
			acl.Denied:  "deny", acl.NoMatch: "ignore",
		}[d])
	}
}

func suite(s *service, cfg authhttp.Config, mode string) authtest.Suite {
	cfg.AuthURL = s.URL + "/auth"
	cfg.ACLURL = s.URL + "/acl"
	if cfg.PerTopic {
		cfg.ACLURL = s.URL + "/topic"
	}
	return authtest.Suite{
		NoDisabled: true,
		Open: func(t *testing.T, c source.Config) *source.Authenticator {
			cfg := cfg
			c.Order = cfg.Source.Order
			cfg.Source = c
			return open(t, cfg)
		},
		Down: func(*testing.T) { s.mode.Store(mode) }, Up: func(*testing.T) { s.mode.Store("") },
	}
}

func open(t testing.TB, cfg authhttp.Config) *source.Authenticator {
	t.Helper()
	a, err := authhttp.New(cfg)
	require.NoError(t, err)
	return a
}

func TestContract(t *testing.T) {
	t.Parallel()
	for name, cfg := range map[string]authhttp.Config{
		"POST JSON": {}, "POST form": {Form: true}, "GET": {Method: "get"},
		"per topic": {PerTopic: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, modern)
			authtest.Run(t, suite(s, cfg, "down"))
			require.Less(t, s.conns.Load(), int64(60), "connections are reused")
		})
	}
	t.Run("stall", func(t *testing.T) {
		longtest.Only(t, "it waits for timeouts")
		t.Parallel()
		authtest.Run(t, suite(serve(t, modern), authhttp.Config{}, "stall"))
	})
}

// reviewing returns a service as modern is one, which also answers reviews, and a function that
// refuses authtest.User from now on, or accepts that user again.
func reviewing(t testing.TB) (s *service, refuse func(bool)) {
	var refused atomic.Bool
	return serve(t, func(w http.ResponseWriter, r *http.Request, f map[string]string) {
		if r.URL.Path != "/review" {
			modern(w, r, f)
			return
		}
		name := f["user_name"]
		if len(f) != 2 || passwords[name] == "" || f["client_id"] == "" {
			t.Errorf("fields of a review: %v", f)
		}
		if name == authtest.User && refused.Load() {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		w.WriteHeader(http.StatusNoContent)
	}), refused.Store
}

func TestContractWithReviews(t *testing.T) {
	for name, cfg := range map[string]authhttp.Config{
		"all rules": {}, "per topic": {PerTopic: true, Method: "GET"},
	} {
		t.Run(name, func(t *testing.T) {
			s, refuse := reviewing(t)
			cfg.ReviewURL = s.URL + "/review"
			with := suite(s, cfg, "down")
			with.Revoke = func(*testing.T) func() {
				refuse(true)
				return func() { refuse(false) }
			}
			authtest.Run(t, with)
		})
	}
}

// TestRefusedClientsAreDisconnected checks that a client is disconnected at the next Recheck after
// the service has started to refuse it, and that another client stays connected.
func TestRefusedClientsAreDisconnected(t *testing.T) {
	s, refuse := reviewing(t)
	a := open(t, authhttp.Config{
		AuthURL: s.URL + "/auth", ReviewURL: s.URL + "/review",
		Source: source.Config{
			Recheck: 20 * time.Millisecond, Timeout: 20 * time.Second, AllowUnmatched: true,
		},
	})
	defer func() { require.NoError(t, a.Close()) }()
	b, err := shoal.New(shoal.WithAuthenticator(a))
	require.NoError(t, err)
	require.NoError(t, b.Start(t.Context()))
	defer func() { require.NoError(t, b.Shutdown(t.Context())) }()
	connect := func(name string) *mqtttest.Client {
		conn, err := b.Dial(t.Context())
		require.NoError(t, err)
		c := mqtttest.New(t, conn, packets.V5)
		c.Connect(&packets.Connect{
			ClientID: "c-" + name, CleanStart: true, UserName: packets.Some(name),
			Password: []byte(passwords[name]),
		})
		return c
	}
	ann, cat := connect(authtest.User), connect(authtest.PlainUser)
	asked := s.count("/review")
	require.Eventually(t, func() bool { return s.count("/review") > asked+4 }, timelimit.Of(20*time.Second),
		time.Millisecond)
	require.False(t, ann.Publish(1, "t", "accepted").IsError())
	refuse(true)
	ann.ExpectDisconnect(packets.NotAuthorized)
	require.False(t, cat.Publish(1, "t", "stays").IsError())
}

func TestExistsURLTakesThePlaceOfReviewURL(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, r *http.Request, fields map[string]string) {
		if r.URL.Path == "/exists" && fields["name"] == "ann" {
			w.WriteHeader(http.StatusGone)
		}
		fmt.Fprint(w, `{"result":"allow"}`)
	})
	a := open(t, authhttp.Config{AuthURL: s.URL + "/auth", ExistsURL: s.URL + "/exists"})
	defer func() { require.NoError(t, a.Close()) }()
	ann, bob := authtest.Login(t, a, user("ann", "x")), authtest.Login(t, a, user("bob", "x"))
	a.InvalidateAll()
	require.ErrorContains(t, a.Review(t.Context(), ann), "deleted")
	require.NoError(t, a.Review(t.Context(), bob))
}

// TestReviewReplacesRules checks that the response to a review replaces that to the login, and that
// a client without ReviewURL keeps the rules of its login.
func TestReviewReplacesRules(t *testing.T) {
	s := serve(t, func(w http.ResponseWriter, r *http.Request, _ map[string]string) {
		topic := map[string]string{"/auth": "old", "/review": "new"}[r.URL.Path]
		fmt.Fprintf(w, `{"result":"allow","rules":[{"allow":"both","topic":%q}]}`, topic)
	})
	for reviewURL, topic := range map[string]string{"": "old", s.URL + "/review": "new"} {
		a := open(t, authhttp.Config{AuthURL: s.URL + "/auth", ReviewURL: reviewURL})
		p := authtest.Login(t, a, user("ann", "x"))
		require.NoError(t, a.Authorize(t.Context(), publish(p, "old")))
		a.InvalidateAll()
		require.NoError(t, a.Review(t.Context(), p))
		for _, other := range []string{"old", "new"} {
			err := a.Authorize(t.Context(), publish(p, other))
			require.Equal(t, other == topic, err == nil, "%s: %s: %v", reviewURL, other, err)
		}
		require.NoError(t, a.Close())
	}
}

// TestWrongReviewURLKeepsClients checks that clients stay connected if ReviewURL does not exist, and
// that 403 disconnects them.
func TestWrongReviewURLKeepsClients(t *testing.T) {
	for status, want := range map[int]packets.ReasonCode{
		http.StatusNotFound: packets.ServerUnavailable, http.StatusForbidden: packets.NotAuthorized,
	} {
		s := serve(t, func(w http.ResponseWriter, r *http.Request, _ map[string]string) {
			if r.URL.Path == "/review" {
				w.WriteHeader(status)
				return
			}
			fmt.Fprint(w, `{"result":"allow"}`)
		})
		a := open(t, authhttp.Config{AuthURL: s.URL + "/auth", ReviewURL: s.URL + "/review"})
		p := authtest.Login(t, a, user("ann", "x"))
		a.InvalidateAll()
		err := a.Review(t.Context(), p)
		authtest.RequireCode(t, want, err, status)
		require.NoError(t, a.Close())
	}
}

// TestComqtt checks services in comqtt's format.
func TestComqtt(t *testing.T) {
	comqtt := func(w http.ResponseWriter, r *http.Request, f map[string]string) {
		if r.URL.Path == "/acl" {
			if len(f) != 1 {
				t.Errorf("%v", f)
			}
			if f["user"] == authtest.User {
				fmt.Fprint(w, `{"a/ann/#":3,"a/ann/secret":0,"news/+":1,"up/+":2}`)
			}
			return
		}
		if want, ok := passwords[f["user"]]; ok && want == f["password"] && len(f) == 2 {
			fmt.Fprint(w, "1")
			return
		}
		fmt.Fprint(w, "1\n") // is not 1
	}
	for _, cfg := range []authhttp.Config{{}, {Form: true}, {Method: "GET"}} {
		cfg.Comqtt = true
		cfg.Source.Order = acl.LongestWins
		authtest.Run(t, suite(serve(t, comqtt), cfg, "down"))
	}
}

func user(name, password string) *shoal.Credentials {
	return &shoal.Credentials{
		ClientID: "c-" + name, UserName: name, Password: []byte(password), Listener: "tcp://:1883",
		RemoteAddr: &net.TCPAddr{IP: net.IPv4(10, 0, 0, 7), Port: 4711},
	}
}

func publish(p *shoal.Principal, topic string) *shoal.AccessRequest {
	return &shoal.AccessRequest{
		ClientID: "c-" + p.Name, Principal: p, Action: shoal.ActionPublish,
		Topic: topic,
	}
}

func TestTemplatesAndAnswers(t *testing.T) {
	var seen sync.Map
	s := serve(t, func(w http.ResponseWriter, r *http.Request, f map[string]string) {
		seen.Store(f["who"], f)
		seen.Store("header", r.Header.Get("X-Name"))
		answers := map[string]string{
			"ann":     `{"result":"allow","name":"other","attributes":{"tenant":"t1"},"rules":[{"allow":"both","topic":"%{tenant}/#"}],"expires":99999999999}`,
			"root":    `{"result":"allow","superuser":true}`,
			"expired": `{"result":"allow","expires":1}`,
			"denied":  `{"result":"deny"}`,
			"odd":     `{"result":"perhaps"}`,
			"rules":   `{"result":"allow","rules":[{"allow":"fly","topic":"a"}]}`,
			"nothing": ``,
			"one":     `1`,
		}
		switch name := f["name"]; name {
		case "created":
			w.WriteHeader(http.StatusCreated)
		case "moved":
			http.Redirect(w, r, "/elsewhere", http.StatusFound)
		case "empty":
			w.WriteHeader(http.StatusNoContent)
		default:
			fmt.Fprint(w, answers[name])
		}
	})
	a := open(t, authhttp.Config{
		AuthURL: s.URL + "/auth?key=1", Method: "GET",
		Headers: map[string]string{"X-Name": "<${name}>"},
		AuthFields: map[string]string{
			"name": "${name}",
			"who":  "${user_name}/${client_id}/${remote_ip}/${listener}/${common_name}",
			"p":    "${password}",
		},
	})
	defer func() { require.NoError(t, a.Close()) }()
	p := authtest.Login(t, a, user("ann", "se&cret="))
	require.Equal(t, "other", p.Name)
	got, ok := seen.Load("ann/c-ann/10.0.0.7/tcp://:1883/")
	require.True(t, ok)
	require.Equal(t, "se&cret=", got.(map[string]string)["p"])
	require.Equal(t, "1", got.(map[string]string)["key"])
	header, _ := seen.Load("header")
	require.Equal(t, "<ann>", header)
	require.NoError(t, a.Authorize(t.Context(), publish(p, "t1/x")))
	authtest.RequireCode(t, packets.NotAuthorized, a.Authorize(t.Context(), publish(p, "t2/x")))
	require.NoError(t, a.Authorize(t.Context(), publish(authtest.Login(t, a, user("root", "x")),
		"any")))
	authtest.Login(t, a, user("empty", "x"))
	for name, want := range map[string]packets.ReasonCode{
		"denied": packets.BadUserNameOrPassword, "rules": packets.BadUserNameOrPassword,
		"expired":             packets.NotAuthorized,
		"ann\r\nX-Name: root": packets.BadUserNameOrPassword,
	} {
		_, err := a.Authenticate(t.Context(), user(name, "x"))
		authtest.RequireCode(t, want, err, name)
	}
	require.Zero(t, a.Stats().Failures)
	for _, name := range []string{"odd", "nothing", "one", "created", "moved"} {
		_, err := a.Authenticate(t.Context(), user(name, "sesame"))
		authtest.RequireCode(t, packets.ServerUnavailable, err, name)
		authtest.Login(t, a, user("empty", name)) // so that it does not count as down
	}
	require.Zero(t, s.count("/elsewhere"))
	_, err := a.Authenticate(t.Context(), user("binary", "\xff"))
	authtest.RequireCode(t, packets.BadUserNameOrPassword, err)
}

func TestTopicsAreAskedOnce(t *testing.T) {
	s := serve(t, modern)
	a := open(t, authhttp.Config{
		AuthURL: s.URL + "/auth", ACLURL: s.URL + "/topic",
		PerTopic: true,
	})
	defer func() { require.NoError(t, a.Close()) }()
	p := authtest.Login(t, a, user(authtest.User, authtest.Password))
	for range 10 {
		require.NoError(t, a.Authorize(t.Context(), publish(p, "up/x")))
		authtest.RequireCode(t, packets.NotAuthorized,
			a.Authorize(t.Context(), publish(p, "down/x")))
	}
	require.EqualValues(t, 2, s.count("/topic"))
	require.EqualValues(t, 1, s.count("/auth"))
	again := user(authtest.User, authtest.Password)
	again.ClientID = "other"
	authtest.Login(t, a, again)
	require.EqualValues(t, 2, s.count("/auth"), "the client ID is asked about, too")
}

func ExampleNew() {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, `{"result":"allow","rules":[{"allow":"both","topic":"home/%u/#"}]}`)
	}))
	defer service.Close()
	a, err := authhttp.New(authhttp.Config{AuthURL: service.URL})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = a.Close() }()
	_, err = shoal.New(shoal.WithAuthenticator(a), shoal.WithListen("tcp://127.0.0.1:1883"))
	fmt.Println(err)
	// Output: <nil>
}

func BenchmarkLogin(b *testing.B)   { bench(b, authtest.BenchmarkLogins) }
func BenchmarkPublish(b *testing.B) { bench(b, authtest.BenchmarkPublishes) }

func bench(b *testing.B, run func(*testing.B, func(ttl time.Duration) *source.Authenticator)) {
	s := serve(b, modern)
	run(b, func(ttl time.Duration) *source.Authenticator {
		return open(b, authhttp.Config{
			AuthURL: s.URL + "/auth", ACLURL: s.URL + "/acl",
			Source: source.Config{TTL: ttl, NegativeTTL: ttl},
		})
	})
}
