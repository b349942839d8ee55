package program

import (
	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/auth/builtin"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/server/config"
)

func (s *userSource) builtinUsers(f *config.BuiltinSource, base source.Config) (err error) {
	s.what = "built-in users"
	s.builtin, err = builtin.New(builtin.Config{
		FirstUsers: f.FirstUsers, FilterOnDelivery: f.FilterOnDelivery, Limiter: base.Limiter,
		Logger: base.Logger,
	})
	if err != nil {
		return err
	}
	// Unlike other sources, it tells the broker about changes by itself.
	s.login = s.builtin
	s.rights = s.builtin
	s.users = s.builtin.Authenticator
	s.closers = append(s.closers, s.builtin)
	return nil
}

// builtinUsers returns the built-in users, or nil if there is no such source.
func (a *access) builtinUsers() *builtin.Users {
	for _, s := range a.sources {
		if s.builtin != nil {
			return s.builtin
		}
	}
	return nil
}

// attach gives the built-in users their broker, if they have none yet.
func (a *access) attach(b *shoal.Broker) {
	if users := a.builtinUsers(); users != nil {
		users.Attach(b)
	}
}

// warnOfLostUsers logs if the built-in users will be gone after a restart.
func (a *App) warnOfLostUsers() {
	if a.auth.now.Load().builtinUsers() != nil && a.Storage == storeMemory {
		a.Log.Warn("the built-in users are not on a disk, and are lost when all nodes have " +
			"ended; choose a storage other than memory")
	}
}
