package program

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/config"
	"github.com/shoalmq/shoal/internal/textfile"
)

// infoServers has the HTTP servers for the info listener and for profiles.
type infoServers struct{ servers []*http.Server }

// InfoAddress returns the address of the info listener, or "" if there is none.
func (a *App) InfoAddress() string {
	if a.MQTT.HTTP == "" {
		return ""
	}
	return hostFor(a.Loaded, "mqtt.http", a.MQTT.HTTP)
}

// startInfo starts the info listener. If its address cannot be used, startInfo only logs this,
// because the broker can serve clients without it.
func (a *App) startInfo(cfg admin.Config) (*infoServers, error) {
	i := new(infoServers)
	if a.PprofEnable {
		mux := http.NewServeMux()
		for path, fn := range map[string]http.HandlerFunc{
			"/debug/pprof/": pprof.Index, "/debug/pprof/cmdline": pprof.Cmdline,
			"/debug/pprof/profile": pprof.Profile, "/debug/pprof/symbol": pprof.Symbol,
			"/debug/pprof/trace": pprof.Trace,
		} {
			mux.HandleFunc(path, fn)
		}
		a.listenHTTP(i, net.JoinHostPort(Loopback, "6060"), mux, "profiles", "pprof-enable")
	}
	address := a.InfoAddress()
	if address == "" {
		return i, nil
	}
	cfg.Token, cfg.NoPage = a.MQTT.Info.Token, !a.Dashboard
	if users := a.infoUsers; len(users) > 0 {
		cfg.User = func(name, pw string) bool {
			return users[name] != nil && users[name].Verify([]byte(pw))
		}
	}
	if a.auth.stats != nil {
		cfg.Collectors = append(cfg.Collectors, userMetrics{a.auth.stats})
	}
	handler, err := admin.New(cfg)
	if err != nil {
		return i, err
	}
	a.listenHTTP(i, address, handler, "http", "mqtt.http")
	return i, nil
}

func (a *App) listenHTTP(i *infoServers, address string, h http.Handler, protocol, path string) {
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
		s := &http.Server{
			Handler: h, ReadHeaderTimeout: 5 * time.Second,
			ReadTimeout: 10 * time.Second, IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10,
		}
		i.servers = append(i.servers, s)
		go func() { _ = s.Serve(l) }() // until stop is called
	}
}

func (i *infoServers) stop(ctx context.Context) {
	for _, s := range i.servers {
		if s.Shutdown(ctx) != nil {
			_ = s.Close()
		}
	}
}

// shippedHash is the hash of the password "admin" in the dashboard-users.json of comqtt.
const shippedHash = "$2a$10$o8uup1NqG7xPsKyBeoILq.7aBHE/KNdNccMtSTwpf2dsHH4VfkXVO"

// dashboardUsers reads the users with the role admin from a dashboard-users.json of comqtt. It
// omits the user with the password that everybody knows, and adds a warning for each user that it
// omits.
func dashboardUsers(l *config.Loaded) (map[string]*password.Hash, error) {
	path := l.DashboardCfg.UsersFile
	if path == "" || l.MQTT.HTTP == "" {
		return nil, nil
	}
	content, err := textfile.Read(path)
	if !l.Dashboard && errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var list []struct {
		Username string `json:"username"`
		Hash     string `json:"hash"`
		Role     string `json:"role"`
	}
	if err := json.Unmarshal([]byte(content), &list); err != nil {
		if syntax := new(json.SyntaxError); errors.As(err, &syntax) {
			path += fmt.Sprint(":", strings.Count(content[:syntax.Offset], "\n")+1)
		}
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	users := make(map[string]*password.Hash)
	for _, u := range list {
		if u.Hash == shippedHash || !strings.EqualFold(u.Role, "admin") {
			l.Notes = append(l.Notes, fmt.Sprintf("%s: user %q cannot log in: that needs the role "+
				"admin, and another password than the one that comqtt ships", path, u.Username))
			continue
		}
		if users[u.Username] != nil {
			return nil, fmt.Errorf("%s: user %q is there twice", path, u.Username)
		}
		hash, err := password.Parse(u.Hash)
		if err != nil {
			return nil, fmt.Errorf("%s: user %s: %w", path, u.Username, err)
		}
		users[u.Username] = hash
	}
	return users, nil
}

// Attributes returns the attributes of this node. With them, the info listeners of other nodes can
// send requests to the one of this node. advertised is the IP address at which other nodes reach
// it.
func (a *App) Attributes(advertised string) map[string]string {
	attributes := map[string]string{attributeGossip: fmt.Sprint(a.Cluster.BindPort)}
	if address := a.InfoAddress(); address != "" {
		host, port, err := net.SplitHostPort(address)
		if ip := net.ParseIP(host); err == nil && (host == "" || ip != nil && ip.IsUnspecified()) {
			host = advertised
		}
		attributes[attributeInfo] = "http://" + net.JoinHostPort(host, port)
	}
	return attributes
}

const (
	attributeInfo   = "info"
	attributeGossip = "gossip"
)

// Nodes converts the nodes of a cluster for the HTTP API.
func Nodes(nodes []shoal.Node) []admin.Node {
	list := make([]admin.Node, 0, len(nodes))
	for _, n := range nodes {
		host, grpc, _ := net.SplitHostPort(n.Attributes["peer"])
		_, raft, _ := net.SplitHostPort(n.Attributes["raft"])
		url := n.Attributes[attributeInfo]
		_, httpPort, _ := net.SplitHostPort(strings.TrimPrefix(url, "http://"))
		node := admin.Node{
			Name: n.Name, Addr: host, URL: url,
			Tags: map[string]string{"raft-port": raft, "grpc-port": grpc, "http-port": httpPort},
		}
		_, _ = fmt.Sscan(n.Attributes[attributeGossip], &node.Port) // 0 if the attribute is missing
		list = append(list, node)
	}
	return list
}
