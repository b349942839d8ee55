package program

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/server/config"
)

// access says which sources each listener asks. A reload replaces it as a whole.
type access struct {
	sources []*userSource           // in the order of the file, those of the type scram last
	entries map[string]entry        // by the URL of the listener, or inheritedSocket
	realms  map[string]*shoal.Realm // by the name of the source; only of those that are asked
	// heir is the source of the sessions and wills that were stored without a realm.
	heir *userSource
	// open says that no listener verifies its clients.
	open bool
	// verifiesCertificates says that a listener has a ca-cert.
	verifiesCertificates bool
	// nameless has the Principal that the anonymous clients without a name share, by admission.
	nameless sync.Map
}

// inheritedSocket stands for the URL of the sockets of systemd that no listener has taken.
const inheritedSocket = "systemd"

// newAccess creates the sources of a configuration. It reuses those of old, which may be nil, whose
// settings are the same.
func newAccess(l *config.Loaded, sockets systemdSockets, old *access, limiter *password.Limiter,
	log *slog.Logger,
) (*access, error) {
	a := &access{entries: make(map[string]entry), realms: make(map[string]*shoal.Realm)}
	all, err := places(l, sockets.exist())
	if err != nil {
		return nil, err
	}
	for _, p := range all {
		a.entries[p.url] = p.entry
		a.verifiesCertificates = a.verifiesCertificates || p.tls.CACert != ""
	}
	if len(sockets.others) > 0 {
		if len(l.SourcesOf(nil)) == 0 {
			return nil, config.Usagef(
				"mqtt.sources is missing; it says which sources the sockets of systemd ask")
		}
		a.entries[inheritedSocket] = entryOf(l, &config.Listener{})
	}
	named, err := l.AllSources()
	if err != nil {
		return nil, err
	}
	isSCRAM := func(n config.Named) int { return map[string]int{"scram": 1}[n.Type] }
	slices.SortStableFunc(named, func(x, y config.Named) int { return isSCRAM(x) - isSCRAM(y) })
	for _, n := range named {
		s, err := a.create(n, old.source(n.Name), limiter, log)
		if err != nil {
			err = &config.UsageError{Err: sourceError(l, n, err)}
			return nil, errors.Join(err, a.closeExcept(old))
		}
		a.sources = append(a.sources, s)
	}
	a.makeRealms()
	return a, nil
}

// keysOfFields replaces the fields that the errors of drivers name by the keys of the file.
var keysOfFields = strings.NewReplacer(
	"Config.Everybody or Order\n", "rules: ", "Config.BaseDN", "base-dn", "Config.BindDN", "bind-dn",
	"Config.GroupBaseDN", "group-base-dn", "Config.UserFilter", "user-filter",
	"Config.GroupFilter", "group-filter", "Config.Groups", "groups", "Config.DSN", "url",
	"Config.URL", "url", "Config.Headers", "headers", "Config.UserQuery", "user-query",
	"Config.RulesQuery", "rules-query",
)

// sourceError adds to an error where the settings of the source are.
func sourceError(l *config.Loaded, n config.Named, err error) error {
	switch key := "sources." + n.Name; {
	case l.Given(key):
		return fmt.Errorf("%s: %s", l.GivenBy(key), keysOfFields.Replace(err.Error()))
	case slices.Contains([]string{"redis", "mysql", "postgres", "http"}, n.Type):
		return fmt.Errorf("%s: %w", l.Auth.ConfPath, err)
	}
	return err
}

// create returns the source for n. That is was, which may be nil, if nothing has changed.
func (a *access) create(n config.Named, was *userSource, limiter *password.Limiter,
	log *slog.Logger,
) (s *userSource, err error) {
	var keysOf *userSource
	f, isSCRAM := n.Settings.(*config.SCRAMSource)
	if isSCRAM {
		keysOf = a.source(f.Source)
	}
	switch {
	case was != nil && was.keysOf == keysOf && reflect.DeepEqual(was.Named, n):
		return was, nil
	case isSCRAM:
		s, err = newSCRAMSource(n, f, keysOf)
	default:
		s, err = newUserSource(n, limiter, log)
	}
	if err == nil && was != nil && was.KeepsClients(&n) {
		s.origin = was.origin
	}
	return s, err
}

// makeRealms gives each source that a listener asks a realm of its name. A source of the type scram
// has the realm of its users. The source default has no name, as before there were several.
func (a *access) makeRealms() {
	var asked []*userSource
	for _, e := range a.entries {
		for _, name := range e.Sources {
			asked = append(asked, a.source(name), a.source(name).owner())
		}
	}
	a.open = !slices.ContainsFunc(asked, (*userSource).Verifies)
	a.heir = a.source(config.Default)
	for _, s := range a.sources {
		if a.heir == nil && slices.Contains(asked, s) && (s.Verifies() || a.open) {
			a.heir = s
		}
	}
	for _, s := range asked {
		r := &shoal.Realm{Name: s.owner().Name, Inherits: s.owner() == a.heir, AnySession: a.open}
		if r.Name == config.Default {
			r.Name = ""
		}
		if c, ok := s.owner().login.(shoal.UserChecker); ok {
			r.UserExists = c.UserExists
		}
		a.realms[s.Name] = r
	}
}

// owner returns the source that has the users of s.
func (s *userSource) owner() *userSource { return cmp.Or(s.keysOf, s) }

// source returns the source with a name, or nil. a may be nil.
func (a *access) source(name string) *userSource {
	for i := 0; a != nil && i < len(a.sources); i++ {
		if a.sources[i].Name == name {
			return a.sources[i]
		}
	}
	return nil
}

// except returns the sources that other, which may be nil, does not have.
func (a *access) except(other *access) []*userSource {
	return slices.DeleteFunc(slices.Clone(a.sources), func(s *userSource) bool {
		return other.source(s.Name) == s
	})
}

func (a *access) closeExcept(other *access) (err error) {
	for _, s := range a.except(other) {
		err = errors.Join(err, s.close())
	}
	return err
}

// believes reports whether an anonymous source passes on the user name that a client sends. Where
// the name could give permissions, or look like that of a verified user, it must be asked for.
func (a *access) believes(s *userSource) bool {
	f, ok := s.Settings.(*config.AnonymousSource)
	return ok && (f.TrustUserNames || a.open && s.rights == nil)
}

// describe logs the sources that are asked.
func (a *access) describe(log *slog.Logger) {
	for _, s := range a.sources {
		switch {
		case a.realms[s.Name] == nil:
		case !s.Verifies() && a.isLocalOnly(s):
			log.Info(onlyLocal)
		case a.open && s.rights == nil:
			log.Warn(everyone)
		case s.Name == config.Default:
			log.Info("authentication", "source", s.what)
		case s.Verifies():
			log.Info("authentication", "source", s.what, "name", s.Name)
		default:
			log.Info("authentication", "source", "none, for the listeners that ask it", "name", s.Name)
		}
	}
}

// isLocalOnly reports whether only listeners for this machine ask a source.
func (a *access) isLocalOnly(s *userSource) bool {
	for _, e := range a.entries {
		if !e.IsLocalOnly && slices.Contains(e.Sources, s.Name) {
			return false
		}
	}
	return true
}

// allowsAllTopics reports whether there are neither users nor access rules.
func (a *access) allowsAllTopics() bool {
	hasRules := func(s *userSource) bool { return s.rights != nil }
	return a.open && !slices.ContainsFunc(a.sources, hasRules)
}
