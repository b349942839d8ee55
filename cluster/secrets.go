package cluster

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/shoalmq/shoal/cluster/internal/network"
	"github.com/shoalmq/shoal/internal/base/clusterapi"
	"github.com/shoalmq/shoal/internal/base/setting"
)

// validateSecrets checks Config.Secrets.
func (c *Config) validateSecrets(bad func(field, format string, args ...any)) {
	if _, isReal := c.Network.(network.Real); isReal { // Start checks any other Network
		if err := c.checkProtection(); err != nil {
			bad("Secrets", "%v", err)
		}
	}
	if clusterapi.HasNoSecret(c.Secrets) {
		return
	}
	if err := clusterapi.CheckSecret(c.Secrets); err != nil {
		bad("Secrets", "%v", err)
	}
	if c.TLS != nil || len(c.GossipKeys) > 0 {
		bad("Secrets", "replaces TLS and GossipKeys: set either it or those")
	}
}

// checkProtection returns an error if unauthenticated hosts could join the cluster, and nobody has
// said that they may.
func (c *Config) checkProtection() error {
	ip, _ := netip.ParseAddr(c.BindIP) // validate reports a mistake
	if !ip.IsValid() || ip.IsLoopback() || len(c.Secrets) > 0 || c.TLS != nil {
		return nil
	}
	return fmt.Errorf("there is no secret, so whoever reaches %s could join the cluster, and read "+
		`and change everything; give all nodes the same secret from "openssl rand -hex 32". For a `+
		"cluster that runs without one, set the secret %q, and then see docs/cluster.md",
		c.BindIP, clusterapi.NoSecret)
}

// checkGossipProtection returns an error for a node with certificates whose gossip is open, unless
// it has a cluster already, or Secrets says that it may be open. Such a node may join a running
// cluster, which gets its first key only by a stop of all nodes, but must not create one.
func (c *Config) checkGossipProtection() error {
	if c.TLS == nil || !c.hasOpenGossip() || len(c.Secrets) > 0 || clusterapi.HasLog(c.Dir) {
		return nil
	}
	return errors.New(setting.Sprintf(c.Logger, "this node creates no new cluster, because "+
		"certificates do not protect gossip, and whoever reaches %s could take part in it; give "+
		"all nodes the same {GossipKeys} from \"openssl rand -base64 32\", or {Secrets} in place of "+
		"the certificates", c.BindIP))
}

func (c *Config) hasOpenGossip() bool { return c.Discovery == nil && len(c.GossipKeys) == 0 }

// deriveKeys creates the keyring of a valid Config with Secrets.
func (c *Cluster) deriveKeys() error {
	if clusterapi.HasNoSecret(c.cfg.Secrets) {
		return nil
	}
	keys, err := network.Derive(c.cfg.Secrets)
	if err != nil {
		return fmt.Errorf("cluster.Config.Secrets: %w", err)
	}
	c.keyring = network.NewKeyring(keys, c.cfg.Logger)
	return nil
}

// secretsHandle gives the embedded field of Cluster a name that is not exported.
type secretsHandle = clusterapi.SecretsHandle

// fingerprints names the present secrets, without revealing them.
func (c *Cluster) fingerprints() []string {
	if c.keyring == nil {
		return []string{clusterapi.NoSecret}
	}
	return c.keyring.Keys().Fingerprints
}

// SetSecrets changes Config.Secrets while the node runs. To replace a secret without an
// interruption, take each of these steps on all nodes before the next one: append the new secret,
// move it to the front, remove the old one. The last step ends the connections that were made with
// the old secret, and the nodes connect again.
//
// It returns an error and changes nothing if a secret is weak, if the node was created without
// Secrets, or if "none" is added, removed, or moved to or from the front: these need a restart.
func (c *Cluster) SetSecrets(list []string) error {
	if err := c.setSecrets(list); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	return nil
}

func (c *Cluster) setSecrets(list []string) error {
	if err := clusterapi.CheckSecret(list); err != nil {
		return err
	}
	switch {
	case c.keyring == nil && clusterapi.HasNoSecret(list):
		return nil
	case c.keyring == nil:
		return errors.New("the node has no secret, and gets its first one only by a restart")
	case clusterapi.HasNoSecret(list):
		return errors.New("the node gives up its last secret only by a restart")
	}
	keys, err := network.Derive(list)
	if err != nil {
		return err
	}
	c.startMu.Lock()
	defer c.startMu.Unlock()
	old := c.keyring.Keys()
	switch {
	case slices.Equal(keys.Fingerprints, old.Fingerprints):
		return nil
	case keys.AcceptsPlain != old.AcceptsPlain || keys.SendsPlain != old.SendsPlain:
		return fmt.Errorf("a change of %q among the secrets needs a restart", clusterapi.NoSecret)
	case finderOf(c).gossip != nil:
		if err := finderOf(c).gossip.SetKeys(keys.Gossip); err != nil {
			return err
		}
	}
	c.keyring.Set(keys)
	c.cfg.Logger.Info("the secrets have changed", "fingerprints", keys.Fingerprints)
	if !slices.Contains(old.Fingerprints, keys.Fingerprints[0]) {
		c.cfg.Logger.Warn("the first secret is new, so nodes that lack it refuse this one",
			"remedy", "append a new secret on all nodes before you move it to the front")
	}
	return nil
}

// wrongSecret returns why this node may see no other one, if that is a secret.
func (c *Cluster) wrongSecret() string {
	if c.keyring == nil && finderOf(c).gossip != nil {
		return finderOf(c).gossip.WrongKey()
	}
	if c.keyring == nil || !c.keyring.HasRefused() {
		return ""
	}
	return setting.Sprintf(c.cfg.Logger,
		"another node has a different secret, or none: "+network.Remedy)
}

// isOpen reports whether anybody on another machine can use the ports of this node. l is the
// listener of one of them.
func (c *Cluster) isOpen(l net.Listener) bool {
	if !c.isReachable(l) {
		return false
	}
	if c.keyring != nil {
		return c.keyring.Keys().AcceptsPlain
	}
	return c.cfg.TLS == nil || c.cfg.hasOpenGossip()
}

// isReachable reports whether other machines can reach a listener of this node.
func (c *Cluster) isReachable(l net.Listener) bool {
	ip, err := netip.ParseAddr(c.cfg.BindIP)
	return !isInMemory(l) && err == nil && !ip.IsLoopback()
}

func isInMemory(l net.Listener) bool {
	_, inMemory := l.(network.InMemory)
	return inMemory
}

// logSecurity says at the start how the node is secured.
func (c *Cluster) logSecurity(open bool) {
	log := c.cfg.Logger
	remedy := "give all nodes the same {Secrets}"
	if c.keyring != nil {
		log.Info("the node has a secret", "fingerprints", c.keyring.Keys().Fingerprints)
		remedy = `remove "none" from {Secrets} when the secret is the first on all nodes`
	} else if c.cfg.TLS != nil || len(c.cfg.GossipKeys) > 0 {
		remedy = "set both {TLS} and {GossipKeys}, or {Secrets} instead"
	}
	if open {
		log.Warn("the cluster is open: whoever reaches its ports can read and change everything",
			"address", c.cfg.BindIP, "remedy", setting.Sprintf(log, remedy))
	}
}
