package gossip

import (
	"bytes"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/memberlist"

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
	g    *Gossip
	cfg  Config
	next *log.Logger
}

func newMemberlistLog(g *Gossip) *log.Logger {
	debug := slog.NewLogLogger(g.cfg.Logger.Handler(), slog.LevelDebug)
	return log.New(&memberlistLog{g: g, cfg: g.cfg, next: debug}, "", 0)
}

func (c *memberlistLog) Write(p []byte) (int, error) {
	line := string(bytes.TrimSpace(p))
	now := time.Now().UnixNano()
	last := c.g.refusedAt.Load()
	switch {
	case !strings.Contains(line, "crypt") || strings.Contains(line, "Binding to public address"):
		return len(p), c.next.Output(2, line)
	case c.cfg.Refused != nil:
		c.cfg.Refused(line)
	case last != 0 && now-last < int64(warnInterval) || !c.g.refusedAt.CompareAndSwap(last, now):
		return len(p), c.next.Output(2, line)
	default:
		problem, remedy := c.g.wrongKey()
		c.cfg.Logger.Warn(problem, "remedy", remedy, "detail", line) //nolint:sloglint // one of two
	}
	return len(p), nil
}

// wrongKey describes gossip that cannot be decrypted, for a node without Config.Refused.
func (g *Gossip) wrongKey() (problem, remedy string) {
	if !g.encrypts {
		return "another node has a secret, and this one has none",
			setting.Sprintf(g.cfg.Logger, "give all nodes the same {Secrets}, or the same {GossipKeys}")
	}
	return "refused gossip from a node with a wrong key",
		setting.Sprintf(g.cfg.Logger, "give all nodes the same {GossipKeys}")
}

// WrongKey returns the problem and its remedy if gossip could not be decrypted in the last seconds,
// and there is no Config.Refused. Otherwise it returns "".
func (g *Gossip) WrongKey() string {
	last := g.refusedAt.Load()
	if last == 0 || time.Now().UnixNano()-last >= int64(2*warnInterval) {
		return ""
	}
	problem, remedy := g.wrongKey()
	return problem + ": " + remedy
}
