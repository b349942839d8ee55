package builtin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/broker/access"
)

const tableName = "shoal.users"

// Config is the configuration of [Users]. The zero value is valid.
type Config struct {
	// FirstUsers are the paths of files in a format of [Users.Import]. They are imported only once
	// in the lifetime of the broker's data, so a user that is deleted later does not come back.
	// Users that exist already stay as they are.
	FirstUsers []string
	// FilterOnDelivery accepts subscriptions that the rules do not allow completely, and delivers
	// only the messages that they allow; see source.Config.
	FilterOnDelivery bool
	// Limiter limits how many slow hashes are verified concurrently; see source.Config.
	Limiter *password.Limiter
	// Logger receives a message for each change and each error. Default: none.
	Logger *slog.Logger
}

// Users implements [shoal.Authenticator] and [shoal.Authorizer], and has the methods that manage
// users. These wait until the broker serves. Create one with [New], and close it after the broker
// has been shut down.
type Users struct {
	*source.Authenticator

	cfg    Config
	first  []File       // nil after they have been imported
	broker atomic.Value // a *shoal.Broker; partsOf in package shoal says why it is not generic
	table  atomic.Value // a *shoal.Table
	inUse  keySet
	shares shareIndex
	lists  listCache
	// firstGroups has the shared groups that the files of the first users name.
	firstGroups access.GroupSet
	// ready is closed when changes are watched, and the first users have been tried.
	ready chan struct{}

	hashing   chan struct{} // limits how many slow hashes are made concurrently
	importing chan struct{} // lets one import run at a time, to limit their memory

	life    context.Context
	stop    context.CancelFunc
	running sync.WaitGroup
}

// New creates [Users]. It reads and checks the files of the first users.
func New(cfg Config) (*Users, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	first, firstGroups, err := readFirst(cfg.FirstUsers, cfg.Logger)
	if err != nil {
		return nil, err
	}
	u := &Users{
		cfg: cfg, first: first, ready: make(chan struct{}), importing: make(chan struct{}, 1),
		hashing: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)-1)),
		shares:  shareIndex{loaded: make(chan struct{})}, firstGroups: firstGroups,
	}
	u.Authenticator, err = source.New(logins{u}, source.Config{
		Name: "builtin", Local: true, NoPassword: true, Limiter: cfg.Limiter, Logger: cfg.Logger,
		FilterOnDelivery: cfg.FilterOnDelivery, Recheck: -1,
	})
	if err != nil {
		return nil, err
	}
	u.life, u.stop = context.WithCancel(context.Background())
	return u, nil
}

// Attach sets the broker that stores the users, and whose clients follow their changes. Call it
// before the broker is started; until then all clients are refused. Further calls have no effect.
func (u *Users) Attach(b *shoal.Broker) {
	t := b.Table(tableName)
	if !u.table.CompareAndSwap(nil, t) {
		return
	}
	u.broker.Store(b)
	watched := make(chan struct{})
	begun := sync.OnceFunc(func() { close(watched) })
	u.running.Go(func() {
		defer begun()
		// It ends with u or with the broker.
		_ = t.Watch(u.life, func(ctx context.Context, keys []string) {
			groupsChanged, err := u.shares.update(ctx, t, keys)
			if err != nil {
				return // a read fails only when u or the broker ends
			}
			u.reportChange(keys, groupsChanged)
			begun()
		})
	})
	u.running.Go(func() {
		<-watched
		u.importFirst(u.life, t, sync.OnceFunc(func() { close(u.ready) }))
	})
}

// reportChange has the clients checked that a change of some keys may concern. nil means all keys.
func (u *Users) reportChange(keys []string, groupsChanged bool) {
	names, concernsAll := u.inUse.usersAmong(keys)
	switch {
	case concernsAll || groupsChanged:
		u.inUse.clear()
		u.Invalidate("") // nothing is cached by name, so the name does not matter
	case len(names) > 0:
		access.LinksOf(u.Authenticator)[0].UsersChanged(names)
	}
}

var errNoBroker = errors.New("builtin: Users.Attach has not been called")

// open returns the table for a call that manages users.
func (u *Users) open(ctx context.Context) (*shoal.Table, error) {
	t, _ := u.table.Load().(*shoal.Table)
	if t == nil {
		return nil, errNoBroker
	}
	select {
	case <-u.ready:
		return t, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

type byKey struct{}

// By returns a context with the name of whoever makes changes with it, for the log.
func By(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, byKey{}, name)
}

func (u *Users) logChange(ctx context.Context, change string, attrs ...any) {
	by, ok := ctx.Value(byKey{}).(string)
	if !ok {
		by = "the application"
	}
	u.cfg.Logger.With("change", change, "by", by).InfoContext(ctx, "users changed", attrs...)
}

// failure is an error that matches kind without having its text.
type failure struct {
	kind error
	text string
}

func (f *failure) Error() string { return f.text }
func (f *failure) Unwrap() error { return f.kind }

func failf(kind error, format string, args ...any) error {
	return &failure{kind, fmt.Sprintf(format, args...)}
}

func invalidf(format string, args ...any) error { return failf(fs.ErrInvalid, format, args...) }
