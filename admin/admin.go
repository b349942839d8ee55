package admin

import (
	"cmp"
	"context"
	"crypto/sha256"
	_ "embed"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/netip"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/hook/delayed"
	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/internal/operate/adminapi"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/streams"
	"github.com/shoalmq/shoal/tenants"
)

// Node describes a node of the cluster in the API.
type Node struct {
	Name string            `json:"name"`
	Addr string            `json:"addr"`
	Port int               `json:"port"`
	Tags map[string]string `json:"tags"`
	// URL is the address of the node's own admin handler ("http://host:port"), or empty.
	URL string `json:"-"`
}

// Config is the configuration of a [Handler]. Only Broker is required.
type Config struct {
	Broker *shoal.Broker
	// Ready returns the reason why the broker does not serve clients, or nil if it does.
	// Default: Broker.Ready with a timeout of 100 ms.
	Ready func(ctx context.Context) error
	// Nodes returns the nodes of the cluster for comqtt's paths, including this one. Default: those
	// of the broker's cluster, converted by NodeOf.
	Nodes func() []Node
	// Self is the name of this node.
	Self string
	// Token is a token with the role read. If it or User is set, requests from this machine need
	// credentials too.
	Token string
	// Tokens are further tokens, each with a role. Without one that has RoleOperate, or a user with
	// that role, nothing can be changed. See also Handler.SetTokens.
	Tokens []Token
	// TokenFile is the absolute path of a file named "operator.token" with one of the tokens. The
	// handler reports the path to requests from this machine, so that shoalctl can find the token.
	// It does not read the file itself.
	TokenFile string
	// OpenComqttLists lets requests from this machine list clients and topics below /api/v1
	// without credentials, as tools for comqtt expect. It has no effect with Token or User, or if
	// the broker has users. Behind a proxy that adds no X-Forwarded-For, anybody gets these lists.
	OpenComqttLists bool
	// User reports whether a user with this name and password has access. It is called on the
	// goroutine of the request, concurrently, and again each minute while a login is in use.
	// Default: there are no users.
	User func(name, password string) bool
	// UserRole is the role of these users. Default RoleRead.
	UserRole Role
	// SetPassword changes the password of one of these users. Default: that is not possible.
	SetPassword func(name, password string) error
	// Users has the users of MQTT clients, for comqtt's paths below /api/v1/auth. Default: these
	// paths answer 501.
	Users UserStore
	// BuiltinUsers returns the users for the paths /api/v2/user… and the dashboard. It is called
	// for each request. If it is nil or returns nil, these paths answer 501.
	BuiltinUsers func() *builtin.Users
	// Rules is the Engine of package bridge/rules. Default: the paths for rules answer 501.
	Rules RuleEngine
	// Delayed has the delayed messages. Default: their paths answer 501.
	Delayed *delayed.Publisher
	// Streams has the streams. Default: those that the broker was given with [shoal.WithHook].
	Streams *streams.Streams
	// Tenants is the Manager of this node. Default: the paths for tenants answer 501.
	Tenants *tenants.Manager
	// NodeSettings is the response to GET /api/v1/node/config. It must not have secrets.
	NodeSettings map[string]any
	// Leave is called for DELETE /api/v1/node/{name}. It must start to shut the broker down, so
	// that it leaves its cluster, and must not wait for that. Default: the path answers 501.
	Leave func()
	// Logger gets the audit log: each change and who requested it, and failed attempts to log in.
	// Default slog.Default().
	Logger *slog.Logger
	// NoPage disables the dashboard.
	NoPage bool
	// Collectors have further metrics for /metrics, for example those of the application.
	Collectors []prometheus.Collector
	// Client is used to ask for the statistics of nodes that do not answer over the connections of
	// the cluster. Default: a client with a timeout of three seconds.
	Client *http.Client
	// TempDir is the directory in which an uploaded backup is kept while it is restored. Default:
	// [os.TempDir].
	TempDir string
}

// Handler is an [http.Handler]. Create one with [New].
type Handler struct {
	cfg         Config
	mux         *http.ServeMux
	started     time.Time
	users       chan struct{} // limits concurrent checks of passwords
	long        longRequests
	routes      []*route
	tokens      atomic.Value // holders; partsOf in package shoal says why it is not generic
	name        atomic.Value // the string that names this node; see self
	attempts    attempts
	logins      logins
	actions     actions
	credentials announcer
}

// maxUserChecks is the maximum number of passwords that are checked concurrently, because their
// hashes are slow by design.
const maxUserChecks = 2

// New creates a [Handler]. It starts no goroutine. Unless NoPage is set, the broker from then on
// records the counters of all nodes every ten seconds, for the charts of the last hour.
func New(cfg Config) (*Handler, error) {
	if cfg.Broker == nil {
		return nil, errors.New("admin: Config.Broker is nil")
	}
	if cfg.Ready == nil {
		cfg.Ready = func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			return cfg.Broker.Ready(ctx)
		}
	}
	if cfg.Streams == nil {
		cfg.Streams = streamsOf(cfg.Broker)
	}
	cfg.Client = cmp.Or(cfg.Client, &http.Client{Timeout: 3 * time.Second})
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	cfg.UserRole = cmp.Or(cfg.UserRole, RoleRead)
	if !cfg.UserRole.includes(RoleRead) {
		return nil, fmt.Errorf("admin: Config.UserRole must be %s or %s", RoleRead, RoleOperate)
	}
	h := &Handler{
		cfg: cfg, mux: http.NewServeMux(), started: time.Now(),
		users:    make(chan struct{}, maxUserChecks),
		attempts: attempts{failures: make(map[netip.Prefix]failures)},
		logins:   logins{open: make(map[[sha256.Size]byte]login)},
	}
	if err := h.SetTokens(cfg.Tokens); err != nil {
		return nil, err
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(&collector{h: h, withComqtt: true}, collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	for _, c := range cfg.Collectors {
		if err := registry.Register(c); err != nil {
			return nil, fmt.Errorf("admin: Config.Collectors: %w", err)
		}
	}
	h.mux.HandleFunc("GET /livez", h.live)
	h.mux.HandleFunc("GET /readyz", h.ready)
	h.guarded("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	h.mux.HandleFunc("GET "+adminapi.Prefix+"/openapi.json", serveOpenAPI)
	h.loginRoutes()
	h.clusterRoutes()
	h.rebalanceRoutes()
	h.inventoryRoutes()
	h.topicMetricRoutes()
	h.clientRoutes()
	h.messageRoutes()
	h.ruleRoutes()
	h.delayedRoutes()
	h.streamRoutes()
	h.consumerRoutes()
	h.tenantRoutes()
	h.deadLetterRoutes()
	h.auditRoutes()
	h.comqttRoutes()
	h.comqttClusterRoutes()
	h.userRoutes()
	h.builtinRoutes()
	h.mux.HandleFunc(anyAPIPath, h.noRoute)
	if !cfg.NoPage {
		h.page()
		inventory.Of(h.cfg.Broker).Record()
	}
	return h, nil
}

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	// ServeMux would redirect the topic a//b to a/b, which is another one.
	if m := endsWithTopic.FindStringSubmatch(r.URL.EscapedPath()); m != nil {
		r = r.Clone(r.Context())
		r.URL.RawPath = m[1] + strings.NewReplacer("/", "%2F", ".", "%2E").Replace(m[2])
	}
	h.mux.ServeHTTP(w, r)
}

var endsWithTopic = regexp.MustCompile(`^(/api/v1/(?:mqtt/retained|auth/users/[^/]+/acl)/)(.+)$`)

//go:embed openapi.json
var openAPI []byte

func serveOpenAPI(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	_, _ = w.Write(openAPI) // an error means that the client is gone
}

// live fails only if a restart helps, and nothing else does.
func (h *Handler) live(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), 10*time.Millisecond)
	defer cancel()
	e, ok := errors.AsType[*shoal.Error](h.cfg.Broker.Ready(ctx))
	if ok && errs.NeedsRestart(e.Reason) {
		http.Error(w, e.Reason, http.StatusServiceUnavailable)
		return
	}
	_, _ = w.Write([]byte("ok\n")) // an error means that the client is gone
}

func (h *Handler) ready(w http.ResponseWriter, r *http.Request) {
	if err := h.cfg.Ready(r.Context()); err != nil {
		text := err.Error()
		if e, ok := errors.AsType[*shoal.Error](err); ok && e.Reason != "" {
			text = e.Reason
		}
		http.Error(w, text, http.StatusServiceUnavailable)
		return
	}
	text := "ok\n"
	if h.cfg.Broker.IsWitness() {
		text = "ok: this node is a witness, and serves no clients\n"
	}
	_, _ = w.Write([]byte(text)) // an error means that the client is gone
}

// guarded adds a handler for statistics that are not JSON.
func (h *Handler) guarded(pattern string, next http.Handler) {
	rt := &route{pattern: pattern, role: RoleRead, statistics: true}
	h.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		if _, err := h.authorize(r, rt); err != nil {
			h.fail(w, r, err)
			return
		}
		next.ServeHTTP(w, r)
	})
}
