package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"

	"github.com/shoalmq/shoal/cluster/internal/network"
)

// validateSecurity checks Config.Secrets, Config.TLS and Config.GossipKeys.
func (c *Config) validateSecurity(bad func(field, format string, args ...any)) {
	c.validateSecrets(bad)
	if t := c.TLS; t != nil {
		if t.ServerName == "" {
			bad("TLS", "ServerName is empty; set it to the name that the certificates of all nodes are made out to")
		}
		if t.RootCAs == nil {
			bad("TLS", "RootCAs is empty; set it to the authority that signs the certificates of the nodes, and of nobody else")
		}
		if len(t.Certificates) == 0 && (t.GetCertificate == nil || t.GetClientCertificate == nil) {
			bad("TLS", "there is no certificate; set Certificates, or both GetCertificate and GetClientCertificate")
		}
		if t.InsecureSkipVerify {
			bad("TLS", "InsecureSkipVerify is set: anybody could pretend to be a node; set RootCAs and ServerName instead")
		}
	}
	if err := checkGossipKeys(c.GossipKeys); err != nil {
		bad("GossipKeys", "%v", err)
	}
}

func checkGossipKeys(keys [][]byte) error {
	for i, k := range keys {
		switch len(k) {
		case 16, 24, 32:
		default:
			return fmt.Errorf("key %d has %d bytes; use 32 random bytes, or 16 or 24", i+1, len(k))
		}
	}
	return nil
}

// SetGossipKeys changes the keys of Config.GossipKeys while the node runs. The first key is
// used to encrypt, and all keys are tried to decrypt. To replace a key without an interruption,
// take these steps on every node before the next step: append the new key, move it to the
// front, remove the old key.
//
// Keys can neither be added to a cluster that was started without keys, nor be removed
// completely.
func (c *Cluster) SetGossipKeys(keys [][]byte) error {
	if err := checkGossipKeys(keys); err != nil {
		return fmt.Errorf("cluster: gossip keys: %w", err)
	}
	if c.keyring != nil {
		return errors.New("cluster: the gossip keys come from Config.Secrets; call SetSecrets")
	}
	if finderOf(c).gossip == nil {
		return errors.New("cluster: there are no gossip keys with Config.Discovery")
	}
	if err := finderOf(c).gossip.SetKeys(keys); err != nil {
		return fmt.Errorf("cluster: gossip keys: %w", err)
	}
	c.startMu.Lock()
	defer c.startMu.Unlock()
	c.cfg.GossipKeys = keys // for TakeLogger
	return nil
}

// handshaker returns what secures the connections of raft and gRPC, or nil for plain text.
func (c *Cluster) handshaker() network.Handshaker {
	switch {
	case c.keyring != nil:
		return c.keyring
	case c.cfg.TLS != nil:
		return network.NewCertificates(c.cfg.TLS, c.cfg.Logger)
	}
	return nil
}

// withTLS returns a listener for those connections of l that have sent anything. With Secrets or
// TLS, they must have shown a valid certificate.
func (c *Cluster) withTLS(l net.Listener) net.Listener {
	if p := replicaOf(c); p != nil {
		l = network.ListenInCluster(l, p.clusterID)
	}
	if h := c.handshaker(); h != nil {
		return network.ListenTLS(l, h)
	}
	return network.ListenPlain(l)
}

// dialer returns the function that connects to other nodes.
func (c *Cluster) dialer() func(context.Context, string) (net.Conn, error) {
	dial := network.Guard(c.cfg.Network, c.cfg.Logger).Dial
	if p := replicaOf(c); p != nil {
		dial = network.DialInCluster(dial, p.clusterID)
	}
	if h := c.handshaker(); h != nil {
		return network.TLSDialer(h, dial)
	}
	return dial
}
