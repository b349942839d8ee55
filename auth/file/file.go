package file

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/internal/userfile"
	"github.com/shoalmq/shoal/auth/internal/userlimits"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/base/watch"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// Config is the configuration of an [Authenticator]: either Path, or the files of mosquitto.
type Config struct {
	// Path is the users file in YAML format.
	Path string
	// MosquittoPasswords is a password_file of mosquitto.
	MosquittoPasswords string
	// MosquittoACL is an acl_file of mosquitto. Without it, users in the password_file may do
	// everything. Without a password_file, clients are accepted only with Anonymous, and then
	// under any user name, as in mosquitto; pass the Authenticator to auth.Authorized instead if
	// another one knows the users.
	MosquittoACL string
	// StrictACL applies the acl_file as package auth/acl would, not as mosquitto does; see the
	// package documentation. It needs MosquittoPasswords.
	StrictACL bool
	// FilterOnDelivery accepts subscriptions that the rules in the users file do not allow
	// completely, and delivers only the messages that they allow; see source.Config.
	FilterOnDelivery bool
	// Anonymous allows clients without a user name, like allow_anonymous of mosquitto. It has
	// no effect with Path, because the users file has its own setting.
	Anonymous bool
	// NoWatch does not watch the files. Call Reload after a change.
	NoWatch bool
	// Limiter limits how many slow password hashes are computed concurrently; see
	// source.Config.
	Limiter *password.Limiter
	// Logger receives a message for each change and each error. Default: none.
	Logger *slog.Logger
}

// Authenticator implements [shoal.Authenticator] and [shoal.Authorizer]. Create one with [New],
// and close it after the broker has been shut down.
type Authenticator struct {
	*source.Authenticator

	files *files
}

// New creates an [Authenticator] and reads the files.
func New(cfg Config) (*Authenticator, error) {
	f := &files{cfg: cfg, log: orDiscard(cfg.Logger)}
	switch {
	case cfg.Path != "" && cfg.MosquittoPasswords != "", len(f.paths()) == 0:
		return nil, errors.New("file: set one of Config.Path and Config.MosquittoPasswords")
	case cfg.StrictACL && cfg.MosquittoPasswords == "":
		return nil, errors.New("file: Config.StrictACL needs MosquittoPasswords")
	case cfg.Path != "" && (cfg.MosquittoACL != "" || cfg.Anonymous):
		return nil, errors.New("file: Config.MosquittoACL and Anonymous are for MosquittoPasswords; " +
			"a users file says so itself")
	}
	if err := f.load(); err != nil {
		return nil, err
	}
	var users source.Source = f
	if cfg.MosquittoACL != "" && !cfg.StrictACL {
		users = judge{f}
	}
	rulesBy := source.ByUserName
	if f.now.Load().unruled {
		rulesBy = source.Anyone // its users do not count as superusers in a closed shared group
	}
	s, err := source.New(users, source.Config{
		Name: "file", Local: true, NoPassword: true, Limiter: cfg.Limiter, Logger: cfg.Logger,
		FilterOnDelivery: cfg.FilterOnDelivery, ACL: rulesBy, Recheck: -1,
	})
	if err != nil {
		return nil, err
	}
	a := &Authenticator{Authenticator: s, files: f}
	if !cfg.NoWatch {
		f.watcher = watch.Start(f.paths(), watch.Interval, f.log, a.reload)
	}
	return a, nil
}

// Reload reads the files again, if they have changed. If one of them is invalid, Reload logs and
// returns the error, and the previous contents remain in use. It also returns an error while a
// watched file is still being written.
func (a *Authenticator) Reload() error { return a.files.watcher.Now(a.reload) }

func (a *Authenticator) reload(isWhole func() bool) error {
	changed, err := a.files.reload(isWhole)
	if changed {
		a.InvalidateAll()
	}
	return err
}

// Review implements shoal.Reviewer as source.Authenticator does. It also disconnects a client whose
// limits have changed, so that it connects again with the new ones.
func (a *Authenticator) Review(ctx context.Context, p *shoal.Principal) error {
	if err := a.Authenticator.Review(ctx, p); err != nil {
		return err
	}
	if now := source.UserOf(p); now != nil {
		return userlimits.ReviewLimits(p.Limits, now.Limits)
	}
	return nil
}

// files implements source.Source.
type files struct {
	cfg     Config
	log     *slog.Logger
	watcher *watch.Watcher
	now     atomic.Pointer[contents]

	mu   sync.Mutex // serialises calls of reload
	read map[string]string
}

var _ interface {
	source.Reviewer
	io.Closer
} = (*files)(nil)

func (f *files) paths() (paths []string) {
	for _, p := range []string{f.cfg.Path, f.cfg.MosquittoPasswords, f.cfg.MosquittoACL} {
		if p != "" {
			paths = append(paths, p)
		}
	}
	return paths
}

func (f *files) User(ctx context.Context, q *source.Query) (*source.User, error) {
	return f.now.Load().User(ctx, q)
}

func (f *files) Rules(ctx context.Context, s *source.Subject) (*acl.List, error) {
	return f.now.Load().Rules(ctx, s)
}

// StateOf implements access.GroupRules.
func (f *files) StateOf(_ context.Context, g access.Group) access.GroupState {
	return f.now.Load().named.StateOf(g)
}

// Review implements source.Reviewer. It is called only for clients that needed no password,
// because all others have a password hash.
func (f *files) Review(ctx context.Context, _ *source.User) (*source.User, error) {
	return f.User(ctx, &source.Query{})
}

// UserExists implements shoal.UserChecker.
func (f *files) UserExists(ctx context.Context, name string) (bool, error) {
	return source.Has(ctx, f, name)
}

func (f *files) Close() error {
	f.watcher.Close()
	return nil
}

func (f *files) reload(isWhole func() bool) (changed bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	data, err := readAll(f.paths())
	switch {
	case !isWhole():
		return false, nil
	case err != nil:
	case maps.Equal(data, f.read):
		return false, nil
	default:
		f.read = data // also if the files are invalid, so that the error is reported only once
		err = f.use(data)
	}
	if err != nil {
		f.log.Error("the changed files of users have an error; the previous users and rules remain in force",
			"error", err)
		return false, err
	}
	f.log.Info("changed files of users were loaded", "users", len(f.now.Load().users))
	return true, nil
}

func (f *files) load() error {
	data, err := readAll(f.paths())
	if err != nil {
		return err
	}
	f.read = data
	return f.use(data)
}

func (f *files) use(data map[string]string) error {
	c, err := f.parse(data)
	if err != nil {
		return fmt.Errorf("file: %w", err)
	}
	logTypos(f.log, cmp.Or(f.cfg.Path, f.cfg.MosquittoACL), c.typos)
	f.now.Store(c)
	return nil
}

func logTypos(log *slog.Logger, path string, typos []userfile.Warning) {
	for _, d := range typos {
		log.Warn("a rule probably has no effect", "file", path, "line", d.Line, "problem", d.Problem)
	}
}

func (f *files) parse(data map[string]string) (*contents, error) {
	if p := f.cfg.Path; p != "" {
		return parseUsers(p, []byte(data[p]))
	}
	passwords, rules := f.cfg.MosquittoPasswords, f.cfg.MosquittoACL
	listed, warnings := userfile.ParseMosquittoPasswords([]byte(data[passwords]))
	users := usersByName(listed)
	if len(warnings) > 0 && !strings.Contains(data[passwords], ":") {
		return nil, fmt.Errorf("%s:%d: no line is user:hash; name the file that mosquitto_passwd "+
			"has written", passwords, warnings[0].Line)
	}
	for _, d := range warnings {
		f.log.Warn("a line of the password_file has a mistake", "file", passwords, "line", d.Line,
			"problem", d.Problem)
	}
	c := &contents{
		users: users, anonymous: f.cfg.Anonymous, unruled: rules == "", anyName: passwords == "",
	}
	var err error
	warnings = nil
	switch {
	case c.unruled:
		return c, nil
	case f.cfg.StrictACL:
		c.mosquitto, err = userfile.ParseMosquittoACL(rules, []byte(data[rules]))
		if err == nil {
			err = c.compileStrictly()
		}
	default:
		c.mosquitto, warnings, err = userfile.LoadMosquittoACL(rules, []byte(data[rules]))
	}
	if err != nil {
		return nil, err
	}
	for _, d := range warnings {
		f.log.Warn("a line of the acl_file probably has no effect, as in mosquitto", "file", rules,
			"line", d.Line, "problem", d.Problem)
	}
	c.typos = slices.DeleteFunc(c.mosquitto.Typos, func(typo userfile.Warning) bool {
		sameLine := func(d userfile.Warning) bool { return d.Line == typo.Line }
		return slices.ContainsFunc(warnings, sameLine)
	})
	c.judged = judgedRulesOf(c.mosquitto)
	// An acl_file has no tenants, so its rules are the same in all.
	c.noteGroups(access.AllTenants, c.mosquitto.Everybody)
	c.noteGroups(access.AllTenants, c.mosquitto.Anonymous)
	for _, own := range c.mosquitto.Users {
		c.noteGroups(access.AllTenants, own)
	}
	for name, line := range c.mosquitto.Lines {
		if users[name] == nil && !c.anyName { // mosquitto accepts this, for users of other sources
			f.log.Warn("the rules of a user have no effect, because the password file does "+
				"not have this name", "user", name, "file", rules, "line", line)
		}
	}
	return c, nil
}

// readAll returns the contents of files by their paths.
func readAll(paths []string) (map[string]string, error) {
	data := make(map[string]string, len(paths))
	for _, p := range paths {
		text, err := textfile.ReadBytes(p)
		if err != nil {
			return nil, fmt.Errorf("file: %w", err)
		}
		data[p] = string(text)
	}
	return data, nil
}

func orDiscard(l *slog.Logger) *slog.Logger {
	if l == nil {
		return slog.New(slog.DiscardHandler)
	}
	return l
}
