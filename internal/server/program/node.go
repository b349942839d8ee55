package program

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/admin"
	"github.com/shoalmq/shoal/cluster"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/server/config"
)

// runNode runs one node of a cluster until ctx ends, and then shuts it down.
func runNode(ctx context.Context, a *App) (err error) {
	if err := checkPorts(ctx, nodePorts(&a.Cluster)); err != nil {
		return err
	}
	dir, err := a.Directory()
	if err != nil {
		return err
	}
	_, _, where := nodeStorage(a.Loaded, dir)
	c := &a.Cluster
	if c.Disposable {
		a.greet(where) // it has no name yet
	} else {
		a.greet(where, "node", c.NodeName)
	}
	if !c.Disposable && !c.RaftBootstrap && c.RaftExpect == 0 && len(c.Members) == 0 {
		a.Log.Warn("neither -members nor -raft-bootstrap is set: waiting until another node " +
			"contacts this one")
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	a.mayCreate = func() error { return nil } // checkIgnored replaces the check of package cluster
	// The node may join a cluster. It ends only when it finds none, and would create one.
	if ignored := a.checkIgnored(ctx, dir); ignored != nil {
		a.mayCreate = func() error {
			stop(ignored)
			return ignored
		}
		defer func() {
			if errors.Is(context.Cause(ctx), ignored) {
				err = ignored
			}
		}()
	}
	if err := a.restore(ctx, func() ([]shoal.Option, error) {
		opts, _, err := nodeOptions(ctx, a, dir)
		return opts, err
	}); err != nil {
		return err
	}
	b, cl, err := newNode(ctx, a, dir)
	if err != nil {
		return err
	}
	a.node = cl
	if c := a.Loaded; c.Leave {
		cl.LeaveOnClose()
	}
	if err := a.Start(ctx, b); err != nil {
		return err
	}
	a.Log.Info("waiting for the cluster")
	_, name := b.Members()
	return a.Serve(ctx, b, admin.Config{
		Self: name, NodeSettings: nodeSettings(c),
		Nodes: func() (nodes []admin.Node) {
			for _, n := range cl.Status().Nodes {
				nodes = append(nodes, admin.NodeOf(n))
			}
			return nodes
		},
		Leave: func() {
			cl.LeaveOnClose()
			stop(nil)
		},
	}, func() { a.Log.Info("shoal server started", "node", name) })
}

// nodeSettings returns those settings of a node that comqtt has too.
func nodeSettings(c *config.Cluster) map[string]any {
	return map[string]any{
		"node-name": c.NodeName, "bind-addr": c.BindAddr, "bind-port": c.BindPort,
		"advertise-addr": c.AdvertiseAddr, "advertise-port": c.AdvertisePort,
		"members": append([]string{}, c.Members...), "raft-port": c.RaftPort, "raft-dir": c.RaftDir,
		"raft-bootstrap": c.RaftBootstrap, "raft-log-level": c.RaftLogLevel,
		"grpc-enable": c.GRPCEnable, "grpc-port": c.GRPCPort,
	}
}

// createNode creates the node that runNode would start.
func createNode(a *App) (*shoal.Broker, error) {
	b, _, err := newNode(context.Background(), a, "data")
	return b, err
}

// newNode creates a node. It does not open any port or write any file.
func newNode(ctx context.Context, a *App,
	dir string,
) (*shoal.Broker, *cluster.Cluster, error) {
	own, cl, err := nodeOptions(ctx, a, dir)
	if err != nil {
		return nil, nil, err
	}
	opts, err := a.Options()
	if err != nil {
		return nil, nil, err
	}
	b, err := shoal.New(append(opts, own...)...)
	return b, cl, err
}

// nodeOptions returns the options with the cluster and the store of a node.
func nodeOptions(ctx context.Context, a *App, dir string,
) ([]shoal.Option, *cluster.Cluster, error) {
	cfg, err := clusterConfig(ctx, a)
	if err != nil {
		return nil, nil, err
	}
	store, logDir, _ := nodeStorage(a.Loaded, dir)
	cfg.Dir = logDir
	cl := cluster.New(cfg)
	opts := []shoal.Option{shoal.WithCluster(cl), shoal.WithServerReferences(a.references().of)}
	if a.Storage == storeMemory {
		opts = append(opts, shoal.WithMemoryOnly())
	}
	if store != nil {
		opts = append(opts, shoal.WithStorage(store), shoal.WithClusterName(a.Cluster.Name))
	}
	return opts, cl, nil
}

// nodeStorage is clusterStorage, except that a witness does not use the store of the other nodes.
func nodeStorage(l *config.Loaded, dir string) (store shoal.Storage, logDir, where string) {
	store, logDir, where = clusterStorage(l, dir)
	if l.Cluster.Witness && store != nil {
		return nil, logDir, "the replicated log, in " + logDir + "; a witness does not use Redis"
	}
	return store, logDir, where
}

func clusterConfig(ctx context.Context, a *App) (cluster.Config, error) {
	c := &a.Cluster
	advertise, err := a.AdvertiseIP(ctx)
	if err != nil {
		return cluster.Config{}, err
	}
	reached := cmp.Or(advertise, c.BindAddr)
	references := a.references()
	cfg := cluster.Config{
		Name: c.NodeName, Bootstrap: c.RaftBootstrap, ExpectNodes: c.RaftExpect, Join: c.Members,
		BindIP: c.BindAddr, AdvertiseIP: advertise, GossipPort: c.BindPort, RaftPort: c.RaftPort,
		AdvertiseGossipPort: c.AdvertisePort, PeerPort: c.GRPCPort, RaftOverGRPC: c.GRPCEnable,
		ServerReference: references.node, Attributes: references.announce(a.Attributes(reached)),
		Voters: c.Voters, SnapshotBytes: uint64(c.SnapshotBytes), Logger: a.Log,
		RemoveLostAfter: c.RemoveLostAfter, NoLazySync: a.WriteDelay <= 0,
		Secrets: clusterapi.SplitSecrets(c.Secret), Witness: c.Witness, MayCreate: a.mayCreate,
	}
	if c.Disposable {
		makeDisposable(a.Loaded, &cfg)
	}
	if !strings.EqualFold(c.RaftLogLevel, "debug") { // raft and gossip log at the level Debug
		cfg.Logger = atLeast(a.Log, slog.LevelInfo)
	}
	if c.Proxy != "" {
		cfg.Network = sockets{c.Proxy}
	}
	cfg.TLS, err = nodeTLS(&c.TLS)
	if err != nil {
		return cluster.Config{}, fmt.Errorf("cluster.tls: %w", err)
	}
	cfg.GossipKeys, err = gossipKeys(c.GossipKeyFile)
	if err != nil {
		return cluster.Config{}, fmt.Errorf("cluster.gossip-key-file: %w", err)
	}
	return cfg, nil
}

// makeDisposable leaves those defaults to package cluster in which a disposable replica differs.
func makeDisposable(l *config.Loaded, cfg *cluster.Config) {
	cfg.Disposable = true
	for key, port := range map[string]*int{
		"cluster.bind-port": &cfg.GossipPort, "cluster.raft-port": &cfg.RaftPort,
		"cluster.grpc-port": &cfg.PeerPort,
	} {
		if !l.Given(key) {
			*port = 0
		}
	}
	if !l.Given("cluster.remove-lost-after") {
		cfg.RemoveLostAfter = 0
	}
}

// reloadSecret applies the secret in fresh. It returns the key among those that were applied, or
// among those that need a restart, if the secret has changed.
func (a *App) reloadSecret(fresh *config.Loaded) (applied, restart []string) {
	key := []string{"cluster.secret"}
	secret := fresh.Cluster.Secret
	if a.node == nil || secret == "" && a.Cluster.Secret == "" {
		return nil, nil
	}
	if err := a.node.SetSecrets(clusterapi.SplitSecrets(secret)); err != nil {
		a.Log.Warn("the secret was not changed", "error", err)
		return nil, key
	}
	if secret == a.inForce.Cluster.Secret {
		return nil, nil
	}
	return key, nil
}

// isSecret reports whether reloadSecret applies a key.
func isSecret(key string) bool { return strings.HasPrefix(key, "cluster.secret") }

// nodeTLS returns the TLS configuration for the connections between nodes, or nil for plain text.
func nodeTLS(t *config.NodeTLS) (*tls.Config, error) {
	if t.Cert == "" {
		return nil, nil
	}
	pair, err := textfile.ReadKeyPair(t.Cert, t.Key)
	if err != nil {
		return nil, err
	}
	roots, _, err := textfile.ReadAuthorities(t.CA)
	if err != nil {
		return nil, err
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair},
		RootCAs: roots, ClientCAs: roots, ServerName: t.ServerName,
	}, nil
}

func gossipKeys(path string) (keys [][]byte, err error) {
	if path == "" {
		return nil, nil
	}
	content, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	for line := range strings.FieldsSeq(content) {
		key, err := base64.StdEncoding.DecodeString(line)
		if err != nil {
			return nil, fmt.Errorf("%s: key %d is not base64: %w", path, len(keys)+1, err)
		}
		keys = append(keys, key)
	}
	if len(keys) == 0 {
		return nil, fmt.Errorf("%s has no key, so gossip would not be encrypted", path)
	}
	return keys, nil
}

// nodePorts returns the ports on which the node will listen for other nodes.
func nodePorts(c *config.Cluster) []Port {
	if c.Disposable {
		return nil // it may take any free ones
	}
	at := func(port int) string { return net.JoinHostPort(c.BindAddr, strconv.Itoa(port)) }
	ports := []Port{
		{Flag: "-gossip-port", Address: at(c.BindPort), UDP: true},
		{Flag: "-grpc-port", Address: at(c.GRPCPort)},
	}
	if !c.GRPCEnable {
		ports = append(ports, Port{Flag: "-raft-port", Address: at(c.RaftPort)})
	}
	return ports
}

// serverReference returns the address to which clients of other nodes are sent when their node
// stops. It returns "" if the node listens on all addresses.
func serverReference(tcp string) string {
	host, _, err := net.SplitHostPort(tcp)
	if err != nil || host == "" {
		return ""
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
		return ""
	}
	return tcp
}

// serverReference returns the address that other nodes give to clients, or "".
func (a *App) serverReference() string {
	reference := cmp.Or(a.Cluster.ServerReference, serverReference(a.tcpAddress()))
	for _, l := range a.Listeners {
		if u, err := url.Parse(l.Address); err == nil && (u.Scheme == "tcp" || u.Scheme == "tls") {
			reference = cmp.Or(reference, serverReference(u.Host))
		}
	}
	return reference
}
