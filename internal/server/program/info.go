package program

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/internal/server/config"
	"github.com/shoalmq/shoal/internal/transport/listen"
	"github.com/shoalmq/shoal/listen/certs"
)

// info has the info listener, and the HTTP server for profiles.
type info struct {
	users  *infoUsers          // nil if there are none
	certs  *certs.Certificates // nil without TLS
	tokens []admin.Token       // those of the configuration
	own    []admin.Token       // the token that the program has created, if it has

	handler  atomic.Pointer[admin.Handler] // nil until the broker has started
	opened   bool                          // openInfo has been called
	addr     net.Addr                      // nil without a listener
	servers  []*http.Server
	cleanups []func()
	wg       sync.WaitGroup
}

// newInfo reads the files of the info listener.
func newInfo(l *config.Loaded) (i *info, err error) {
	i = new(info)
	i.users, err = newInfoUsers(l)
	if err != nil {
		return nil, err
	}
	i.tokens, err = configuredTokens(l)
	if err != nil {
		return nil, err
	}
	if c := l.MQTT.Info; c.Cert != "" {
		i.certs, err = certs.Load(certs.Files{Cert: c.Cert, Key: c.Key})
	}
	return i, err
}

// infoURL returns the URL of the info listener on a host.
func (a *App) infoURL(host, port string) string {
	if a.MQTT.Info.Cert != "" {
		return "https://" + net.JoinHostPort(host, port)
	}
	return "http://" + net.JoinHostPort(host, port)
}

// startInfo starts the info listener. If its address cannot be used, startInfo only logs this,
// because the broker can serve clients without it.
func (a *App) startInfo(ctx context.Context, cfg admin.Config) error {
	i := a.info
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	i.cleanups = append(i.cleanups, cancel)
	if a.PprofEnable {
		mux := http.NewServeMux()
		for path, fn := range map[string]http.HandlerFunc{
			"/debug/pprof/": pprof.Index, "/debug/pprof/cmdline": pprof.Cmdline,
			"/debug/pprof/profile": pprof.Profile, "/debug/pprof/symbol": pprof.Symbol,
			"/debug/pprof/trace": pprof.Trace,
		} {
			mux.HandleFunc(path, fn)
		}
		if l := a.listenHTTP(net.JoinHostPort(Loopback, "6060"), "profiles", "pprof-enable"); l != nil {
			i.serve(l, mux, a.Log)
		}
	}
	a.openInfo()
	if i.addr == nil {
		return nil
	}
	handler, err := admin.New(a.adminConfig(cfg))
	if err != nil {
		return err
	}
	i.handler.Store(handler)
	if i.certs != nil {
		i.wg.Go(func() { i.certs.Watch(ctx, certificateInterval, a.Log) })
	}
	attrs := []any{"url", a.infoURL(reached(i.addr.String()))}
	if a.tokenFile != "" {
		attrs = append(attrs, "token_file", a.tokenFile)
	}
	a.Log.Info("dashboard and HTTP API", attrs...)
	return nil
}

// openInfo opens the info listener. Further calls do nothing.
func (a *App) openInfo() {
	i := a.info
	if i.opened || a.MQTT.HTTP == "" {
		return
	}
	i.opened = true
	l := a.listenHTTP(a.MQTT.HTTP, "http", "mqtt.http")
	if l == nil {
		return
	}
	i.addr = l.Addr()
	if i.certs != nil {
		l = tls.NewListener(l, i.certs.Config())
	}
	i.serve(l, i, a.Log)
}

// adminConfig completes the configuration of the handler. It creates the operator's token.
func (a *App) adminConfig(cfg admin.Config) admin.Config {
	i := a.info
	if a.MQTT.Info.OperatorToken == "" {
		if err := a.createToken(); err != nil {
			a.Log.Warn("there is no operator's token; -operator-token-file sets one", "error", err)
		}
	}
	cfg.Tokens = slices.Concat(i.tokens, i.own)
	cfg.TokenFile = a.tokenFile
	cfg.Token = a.MQTT.Info.Token
	cfg.OpenComqttLists = a.Given("auth.way") || a.Given("storage-way") // the keys of comqtt
	cfg.NoPage = !a.Dashboard
	cfg.Logger, cfg.TempDir = a.Log, a.dir
	if _, err := (redisUsers{a.auth}).store(); err == nil {
		cfg.Users = redisUsers{a.auth}
	}
	cfg.BuiltinUsers = func() *builtin.Users { return a.auth.now.Load().builtinUsers() }
	if i.users != nil {
		cfg.User, cfg.SetPassword = i.users.check, i.users.setPassword
		cfg.UserRole = admin.RoleOperate
	}
	cfg.Collectors = append(cfg.Collectors, userMetrics{a.auth.stats})
	return cfg
}

func (a *App) createToken() error {
	dir, remove, err := dataDir(a.dir) // a temporary one if the data is only in memory
	if err != nil {
		return err
	}
	a.info.cleanups = append(a.info.cleanups, func() { _ = remove() })
	token, path, err := ownToken(dir, a.Log)
	if err == nil {
		a.info.own = []admin.Token{token}
		a.tokenFile = path
	}
	return err
}

// reloadTokens applies the tokens of a configuration, except for mqtt.info.token, and the changes
// of the dashboard's users.
func (i *info) reloadTokens(l *config.Loaded) error {
	tokens, err := configuredTokens(l)
	handler := i.handler.Load()
	if err != nil || handler == nil {
		return err
	}
	if l.MQTT.Info.OperatorToken == "" {
		tokens = append(tokens, i.own...)
	}
	return errors.Join(handler.SetTokens(tokens), i.users.reload(l))
}

// listenHTTP returns nil if the address cannot be used, and logs why.
func (a *App) listenHTTP(address, protocol, path string) net.Listener {
	l, err := net.Listen("tcp", address)
	switch {
	case errors.Is(err, syscall.EADDRINUSE) && !a.Given(path):
		a.Log.Warn("no info listener, because another program uses its default address; "+
			"-http sets another", "address", address)
	case errors.Is(err, syscall.EADDRINUSE):
		a.Log.Error("no info listener, because another program uses its address",
			"address", address, "given_by", a.GivenBy(path))
	case err != nil:
		a.Log.Error("no info listener", "address", address, "given_by", a.GivenBy(path),
			"error", err)
	default:
		a.Log.Info("attached listener", "address", l.Addr().String(), "protocol", protocol)
	}
	return l
}

func (i *info) serve(l net.Listener, h http.Handler, log *slog.Logger) {
	ctx, cancel := context.WithCancel(context.Background())
	s := &http.Server{
		Handler: h, ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second,
		IdleTimeout: time.Minute, MaxHeaderBytes: maxHeaderBytes,
		ErrorLog:  slog.NewLogLogger(log.Handler(), slog.LevelDebug), // failed handshakes, mostly
		ConnState: limitConnections(ctx),
	}
	s.RegisterOnShutdown(cancel)
	i.servers = append(i.servers, s)
	i.wg.Go(func() { _ = s.Serve(l) }) // until stop is called
}

// limitConnections returns a ConnState that limits the connections of a server. One that is idle
// makes space for a new one. ctx must end before the server can.
func limitConnections(ctx context.Context) func(net.Conn, http.ConnState) {
	var limit listen.Pending
	return func(c net.Conn, state http.ConnState) {
		switch state {
		case http.StateNew:
			limit.Add(ctx, c)
		case http.StateActive, http.StateIdle:
			limit.SetBusy(c, state == http.StateActive)
		case http.StateHijacked, http.StateClosed:
			limit.Remove(c)
		}
	}
}

// maxHeaderBytes is enough for the longest ClientID in a query, even if all of it is escaped.
const maxHeaderBytes = 256 << 10

// stop gives requests a second to end.
func (i *info) stop(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	for _, s := range i.servers {
		if s.Shutdown(ctx) != nil {
			_ = s.Close()
		}
	}
	for _, cleanup := range i.cleanups {
		cleanup()
	}
	i.wg.Wait()
}

// Attributes returns the attributes of this node for comqtt's list of nodes. advertised is the IP
// address at which other nodes reach it.
func (a *App) Attributes(advertised string) map[string]string {
	attributes := map[string]string{admin.AttributeGossipPort: fmt.Sprint(a.Cluster.BindPort)}
	if address := a.MQTT.HTTP; address != "" {
		host, port, err := net.SplitHostPort(address)
		if ip := net.ParseIP(host); err == nil && (host == "" || ip != nil && ip.IsUnspecified()) {
			host = advertised
		}
		attributes[admin.AttributeURL] = a.infoURL(host, port)
	}
	return attributes
}
