package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"log"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/shoalmq/shoal/cluster/internal/logbridge"
	"github.com/shoalmq/shoal/internal/base/setting"
)

var (
	errNoKeys   = errors.New("gossip was started without keys, and goes on without")
	errLostKeys = errors.New("gossip was started with keys, and needs one at least")
)

// keyring returns a memberlist keyring with the configured keys, nil without keys.
func (g *Gossip) keyring() (*memberlist.Keyring, error) {
	if len(g.cfg.Keys) == 0 {
		return nil, nil
	}
	ring, err := memberlist.NewKeyring(g.cfg.Keys, g.cfg.Keys[0])
	if err != nil {
		return nil, fmt.Errorf("gossip keys: %w", err)
	}
	return ring, nil
}

// SetKeys changes the keys. The first encrypts, and all are tried to decrypt.
func (g *Gossip) SetKeys(keys [][]byte) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case len(g.cfg.Keys) == 0:
		return errNoKeys
	case len(keys) == 0:
		return errLostKeys
	}
	g.cfg.Keys = slices.Clone(keys) // in case Run has not been called yet
	if g.ring == nil {
		return nil
	}
	for _, k := range keys {
		if err := g.ring.AddKey(k); err != nil {
			return err
		}
	}
	if err := g.ring.UseKey(keys[0]); err != nil {
		return err
	}
	for _, old := range slices.Clone(g.ring.GetKeys()) {
		if slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, old) }) {
			continue
		}
		if err := g.ring.RemoveKey(old); err != nil {
			return err
		}
	}
	return nil
}

// warnInterval is the shortest time between two log lines about gossip that cannot be decrypted.
const warnInterval = 10 * time.Second

// memberlistLog writes memberlist's log at Debug. In addition, it logs at a higher level, but not
// often, that a node gossips without the right keys.
type memberlistLog struct {
	cfg  Config
	next *log.Logger
	last atomic.Int64
}

func newMemberlistLog(cfg Config) *log.Logger {
	return log.New(&memberlistLog{cfg: cfg, next: logbridge.Std(cfg.Logger)}, "", 0)
}

func (c *memberlistLog) Write(p []byte) (int, error) {
	line, to := string(bytes.TrimSpace(p)), c.cfg.Logger
	now, last := time.Now().UnixNano(), c.last.Load()
	switch {
	case !strings.Contains(line, "crypt") || strings.Contains(line, "Binding to public address"):
		return len(p), c.next.Output(2, line)
	case c.cfg.Refused != nil:
		c.cfg.Refused(line)
	case last != 0 && now-last < int64(warnInterval) || !c.last.CompareAndSwap(last, now):
		return len(p), c.next.Output(2, line)
	case len(c.cfg.Keys) == 0:
		to.Warn("another node has a secret, and this one has none", "remedy",
			setting.Sprintf(to, "give all nodes the same {Secrets}, or the same {GossipKeys}"),
			"detail", line)
	default:
		to.Warn("refused gossip from a node with a wrong key",
			"remedy", setting.Sprintf(to, "give all nodes the same {GossipKeys}"), "detail", line)
	}
	return len(p), nil
}
