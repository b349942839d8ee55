package access

import (
	"context"
	"log/slog"
	"time"

	"github.com/shoalmq/shoal/internal/base/guard"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/limits"
	"github.com/shoalmq/shoal/internal/state/table"
)

// Config has what a Control asks.
type Config struct {
	Funcs  *Funcs
	Guard  *guard.Hooks
	Log    *slog.Logger
	Tables *table.State // a change of a table may change rights
	Bans   *bans.List
	Limits *limits.Set
	// HasStreams reports whether the broker has streams.
	HasStreams func() bool
	// IsProtectedGroup reports whether the full queues of "$share/…" refuse publishers.
	IsProtectedGroup func(name string) bool
	// IsOwnGroup reports whether the program or a bridge is a member of "$share/…".
	IsOwnGroup func(name string) bool
	// Reserved has the first levels of topics to which no client may publish.
	Reserved []string
	Copies   []Copies
	// TenantBridges has the users who may use the topics of all tenants.
	TenantBridges []string

	KeepSessionsOfDeletedUsers, ReadOnlySys bool
}

// Control is the access control of a broker. Its methods may be called concurrently, after Init.
// Those that take a context call the program, so their callers hold no lock.
type Control struct {
	cfg         Config
	epoch       Epoch
	sources     Hub
	revocations Revocations

	logins, decisions, reviews checkTracker
}

// Init prepares the Control.
func (c *Control) Init(cfg Config) {
	c.cfg = cfg
	c.epoch.Init(cfg.Tables)
	c.sources.CheckHere = c.epoch.Advance
	c.sources.RefreshHere = c.epoch.Refresh
	c.sources.CheckUsersHere = c.epoch.advanceFor
	c.sources.TellOthers = func() {}
}

// Start connects the sources of users with the broker, until life ends.
func (c *Control) Start(life context.Context) {
	for _, l := range c.cfg.Funcs.Links {
		l.Join(life)
	}
	context.AfterFunc(life, c.sources.Close)
}

// Epoch returns what counts the changes of rights. Its Advance has all connected clients checked
// again.
func (c *Control) Epoch() *Epoch { return &c.epoch }

// Renew is Epoch.Renew for the decisions about a principal. Only a findable principal is known to
// depend on no user but the one with its name.
func (c *Control) Renew(epoch uint32, p *Principal) uint32 {
	if !p.IsFindable {
		return epoch
	}
	return c.epoch.Renew(epoch, p.Name)
}

// Invalidate is Epoch.Advance after a change that the sources of users may not know of.
func (c *Control) Invalidate() {
	c.sources.ExpireAll()
	c.epoch.Advance()
}

// Sources returns the broker's connection with its sources of users.
func (c *Control) Sources() *Hub { return &c.sources }

// Revocations returns the users that were revoked lately, and those who observe that.
func (c *Control) Revocations() *Revocations { return &c.revocations }

// Revoke refuses the logins of a user that are in progress, and has the next one looked up.
func (c *Control) Revoke(u User) {
	c.sources.Forget(u.Name)
	c.revocations.Add(u, c.timeout())
}

// NewPool returns a CheckPool whose checks run on goroutines of spawn, until life ends.
func (c *Control) NewPool(life context.Context, spawn func(func())) CheckPool {
	return CheckPool{life, spawn, c.timeout, make(chan struct{}, poolSize)}
}

// timeout is how long the program has for an answer.
func (c *Control) timeout() time.Duration { return c.cfg.Limits.Load().ConnectTimeout }
