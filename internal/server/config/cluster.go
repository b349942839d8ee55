package config

import (
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/shoalmq/shoal/internal/base/clusterapi"
)

// If the raft port and the gRPC port are not set, they are derived from the gossip port. Several
// nodes on one machine then need different values only for the gossip port.
const (
	raftAboveGossip = 1000
	grpcAboveGossip = 10000
)

const (
	noStoragePath = "the data of a node is in cluster.raft-dir"
	noAcceptLoss  = "a node copies damaged data from the other nodes"
)

// chooseKind decides whether the server is a node. Any key of a node makes it one, so
// that a node whose name was forgotten is refused, and does not serve clients alone.
func (l *Loaded) chooseKind() {
	l.IsNode = l.Leave
	for path := range l.origins {
		if strings.HasPrefix(path, "cluster.") {
			l.IsNode = true
		}
	}
	if l.IsNode && l.Given("storage-path") {
		l.Dead = append(l.Dead, DeadKey{"storage-path", l.origins["storage-path"], noStoragePath})
		l.StoragePath = ""
	}
	if l.IsNode && l.AcceptLoss {
		l.Dead = append(l.Dead, DeadKey{"accept-loss", l.origins["accept-loss"], noAcceptLoss})
		l.AcceptLoss = false
	}
}

const nameLetters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_."

func (v *validator) cluster() {
	l := v.l
	c := &v.l.Cluster
	switch {
	case c.NodeName == "" && c.Disposable:
	case c.NodeName == "":
		v.bad("cluster.node-name",
			"each node of a cluster needs its own name: add -node-name, for example -node-name c01")
	case strings.Trim(c.NodeName, nameLetters) != "" || strings.Trim(c.NodeName, ".") == "" ||
		len(c.NodeName) > 64:
		v.bad("cluster.node-name",
			"%q: use at most 64 letters, digits, '-', '_' and '.', because a directory gets this name",
			c.NodeName)
	}
	if err := clusterapi.CheckName(c.Name); err != nil {
		v.bad("cluster.name", "%v", err)
	}
	if c.Name != "" && l.Storage != "redis" && !c.Witness {
		v.bad("cluster.name", "only Redis records the name of a cluster: add -storage "+
			"redis://HOST:6379, or remove this setting; the name of this node is -node-name")
	}
	if _, err := netip.ParseAddr(c.BindAddr); err != nil {
		v.bad("cluster.bind-addr", "%q is not an IP address, such as 192.0.2.1", c.BindAddr)
	}
	if c.AdvertisePort < 0 || c.AdvertisePort > 65535 {
		v.bad("cluster.advertise-port", "%d is not a port; use 1 to 65535", c.AdvertisePort)
	}
	if _, _, err := net.SplitHostPort(c.Proxy); c.Proxy != "" && err != nil {
		v.bad("cluster.proxy", "%q is not host:port, such as 127.0.0.1:3128", c.Proxy)
	}
	for _, m := range c.Members {
		host, port, err := net.SplitHostPort(m)
		p, perr := strconv.ParseUint(port, 10, 16)
		if err != nil || host == "" || perr != nil || p == 0 {
			v.bad("cluster.members",
				"%q is not the gossip address (host:port) of a node, such as 192.0.2.1:7946", m)
		}
	}
	if c.RaftExpect < 0 || l.Given("cluster.raft-expect") && c.RaftExpect == 0 {
		v.bad("cluster.raft-expect",
			"%d is not a number of nodes; use the number with which the cluster is created, such as 3",
			c.RaftExpect)
	}
	if c.RaftExpect > 0 && c.RaftBootstrap {
		v.bad("cluster.raft-expect",
			"-raft-expect and -raft-bootstrap are both set; use only one of them")
	}
	if c.Witness && c.Voters > 0 && c.Voters < 3 {
		v.bad("cluster.voters", "%d leaves no vote for a witness; use 3 or more", c.Voters)
	}
	if t := c.TLS; t != (NodeTLS{}) && (t.Cert == "" || t.Key == "" || t.CA == "" ||
		t.ServerName == "") {
		v.bad("cluster.tls", "set cert, key, ca and server-name; one of them is missing")
	}
	if c.Disposable {
		v.disposable()
	}
	v.clusterSecret()
	v.clusterPorts()
}

func (v *validator) disposable() {
	c := &v.l.Cluster
	if v.l.Storage != "redis" {
		v.bad("cluster.disposable", "the replicas keep their data in Redis: add -storage redis://HOST:6379")
	}
	if v.l.Restore != "" {
		v.bad("restore", "each start of a stateless replica would restore the backup; use shoalctl restore")
	}
	for _, k := range []struct {
		key string
		set bool
	}{
		{"cluster.members", len(c.Members) > 0},
		{"cluster.raft-dir", c.RaftDir != ""},
		{"cluster.raft-bootstrap", c.RaftBootstrap},
		{"cluster.raft-expect", c.RaftExpect != 0},
		{"cluster.gossip-key-file", c.GossipKeyFile != ""},
		{"cluster.witness", c.Witness},
	} {
		if k.set {
			v.bad(k.key, "a stateless replica has its data and finds its cluster in Redis: "+
				"remove this setting, or cluster.disposable")
		}
	}
}

func (v *validator) clusterSecret() {
	c := &v.l.Cluster
	key := "cluster.secret"
	given := c.Secret
	v.secret(key, &c.Secret, "cluster.secret-file", c.SecretFile)
	if c.Secret != given {
		key = "cluster.secret-file"
	}
	if c.Secret == "" {
		ip, err := netip.ParseAddr(c.BindAddr)
		if err == nil && !ip.IsLoopback() && c.TLS == (NodeTLS{}) && c.SecretFile == "" {
			v.bad("cluster.bind-addr", "whoever reaches %s could join the cluster, and read and change "+
				`everything; give all nodes the same secret from "shoalctl secret", in -secret-file or `+
				"SHOAL_CLUSTER_SECRET. For a cluster that runs without one, set "+
				"SHOAL_CLUSTER_SECRET=none, and then see docs/cluster.md", c.BindAddr)
		}
		return
	}
	list := clusterapi.SplitSecrets(c.Secret)
	if err := clusterapi.CheckSecret(list); err != nil {
		v.bad(key, "%v", err)
	}
	if !clusterapi.HasNoSecret(list) && (c.TLS != (NodeTLS{}) || c.GossipKeyFile != "") {
		v.bad(key, "a secret replaces cluster.tls and cluster.gossip-key-file; set either it or those")
	}
}

func (v *validator) clusterPorts() {
	l := v.l
	c := &v.l.Cluster
	if c.BindPort < 1 || c.BindPort > 65535 {
		v.bad("cluster.bind-port", "%d is not a port; use 1 to 65535", c.BindPort)
		return
	}
	if !l.Given("cluster.raft-port") {
		c.RaftPort = c.BindPort + raftAboveGossip
	}
	if !l.Given("cluster.grpc-port") {
		c.GRPCPort = c.BindPort + grpcAboveGossip
	}
	for _, p := range []struct {
		path string
		port int
	}{
		{"cluster.raft-port", c.RaftPort},
		{"cluster.grpc-port", c.GRPCPort},
	} {
		switch {
		case p.port >= 1 && p.port <= 65535:
		case l.Given(p.path):
			v.bad(p.path, "%d is not a port; use 1 to 65535", p.port)
		default:
			v.bad(p.path, "set this port: for -gossip-port %d, its default would be %d", c.BindPort,
				p.port)
		}
	}
}
