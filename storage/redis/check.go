package redis

import (
	"context"
	"errors"
	"fmt"

	"github.com/redis/rueidis"
)

// Open checks the configuration of every primary server, because confirmed data is lost with some
// settings.

// ErrEvicts is returned by [Store.Open] if the server may evict keys, and so lose data that it
// has confirmed.
var ErrEvicts = errors.New("redis: the server evicts keys")

// WithEviction accepts a server whose maxmemory-policy evicts keys. Sessions and messages that
// are evicted are lost.
func WithEviction() Option { return func(s *Store) { s.eviction = true } }

// settings has the settings of one server. A setting is empty if the server does not reveal it.
type settings struct{ policy, aof, fsync, save string }

// check reads the settings of all primary servers, and returns advice for bad ones.
func (s *Store) check(ctx context.Context, client rueidis.Client) (advice []string, err error) {
	nodes, err := primaries(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("redis: %w", err)
	}
	for addr, node := range nodes {
		set, err := ask(ctx, node)
		if err != nil {
			return nil, fmt.Errorf("redis: ask %s for its settings: %w", addr, err)
		}
		more, err := set.judge(addr, s.eviction)
		if err != nil {
			return nil, err
		}
		advice = append(advice, more...)
	}
	return advice, nil
}

// ask reads the settings with CONFIG GET. If that is forbidden, it reads those that INFO contains.
func ask(ctx context.Context, node rueidis.Client) (set settings, err error) {
	for name, value := range map[string]*string{
		"maxmemory-policy": &set.policy, "appendonly": &set.aof, "appendfsync": &set.fsync,
		"save": &set.save,
	} {
		pairs, err := node.Do(ctx, node.B().ConfigGet().Parameter(name).Build()).AsStrMap()
		if _, refused := rueidis.IsRedisErr(err); refused {
			return askInfo(ctx, node)
		}
		if err != nil {
			return set, err
		}
		if *value = pairs[name]; name == "save" && *value == "" {
			*value = "never"
		}
	}
	return set, nil
}

func askInfo(ctx context.Context, node rueidis.Client) (set settings, err error) {
	fields, err := info(ctx, node, "memory", "persistence")
	if _, refused := rueidis.IsRedisErr(err); refused {
		return set, nil
	}
	set.policy = fields["maxmemory_policy"]
	set.aof = map[string]string{"0": "no", "1": "yes"}[fields["aof_enabled"]]
	return set, err
}

// judge returns advice for bad settings. It returns an error if the server evicts keys, unless
// eviction is set.
func (set *settings) judge(addr string, eviction bool) (advice []string, err error) {
	evicts := set.policy != "" && set.policy != "noeviction"
	if evicts && !eviction {
		return nil, fmt.Errorf("%w: maxmemory-policy of %s is %s, so sessions and messages could be lost; set it to noeviction (CONFIG SET maxmemory-policy "+
			"noeviction, and in redis.conf), or accept the loss with redis.WithEviction", ErrEvicts,
			addr, set.policy)
	}
	say := func(format string, args ...any) {
		advice = append(advice, fmt.Sprintf(format, args...))
	}
	if evicts {
		say("maxmemory-policy of %s is %s: evicted sessions and messages are lost; set it to noeviction", addr,
			set.policy)
	}
	switch {
	case set.policy == "":
		say("%s does not reveal its settings, because CONFIG and INFO are forbidden: make sure that maxmemory-policy is noeviction and appendonly is yes", addr)
	case set.aof == "yes" && set.fsync != "" && set.fsync != "always":
		say("appendfsync of %s is %s: a crash of its machine may lose the last writes; set it to always if nothing may be lost", addr, set.fsync)
	case set.aof == "yes":
	case set.save == "never":
		say("%s stores nothing on disk, so a restart loses everything; set appendonly to yes", addr)
	case set.save == "":
		say("appendonly of %s is no, and it is unknown whether the server takes snapshots: a restart may lose confirmed data; set appendonly to yes", addr)
	default:
		say("%s has only snapshots (save %q): a restart loses everything since the last one; set appendonly to yes", addr, set.save)
	}
	return advice, nil
}

// Advice implements shoal.StorageAdviser. It returns what the last call of Open has found in
// the configuration of the servers.
func (s *Store) Advice() []string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.advice
}

// Runs implements shoal.RunTeller with the run_id of all primary servers. It leaves out servers
// that do not answer.
func (s *Store) Runs(ctx context.Context) (ids []string, err error) {
	client, err := s.use()
	if err != nil {
		return nil, fmt.Errorf("redis: runs: %w", err)
	}
	nodes, err := primaries(ctx, client)
	for _, node := range nodes {
		fields, e := info(ctx, node, "server", "replication")
		if e != nil {
			err = e
			continue
		}
		if fields["role"] == "master" && fields["run_id"] != "" {
			ids = append(ids, fields["run_id"])
		}
	}
	if len(ids) == 0 && err != nil {
		return nil, fmt.Errorf("redis: runs: %w", s.closedOr(err))
	}
	return ids, nil
}
