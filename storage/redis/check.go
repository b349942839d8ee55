package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/redis/rueidis"
)

// Open checks the configuration of every primary server, because confirmed data is lost with some
// settings.

// ErrEvicts is returned by [Store.Open] if the server may evict keys, and so lose data that it
// has confirmed.
var ErrEvicts = errors.New("redis: the server evicts keys")

// WithEviction accepts a server whose maxmemory-policy evicts any key, such as allkeys-lru, or is
// unknown. Sessions and messages that are evicted are lost. The policies that start with volatile-
// need no option: they evict only keys that expire, and a Store has none.
func WithEviction() Option { return func(s *Store) { s.eviction = true } }

// settings has the settings of one server. A setting is empty if the server does not reveal it.
type settings struct{ policy, aof, fsync, save, coverage string }

// check reads the settings of all primary servers, and returns advice for bad ones. In a Redis
// Cluster it goes on without those that are down, since the other shards can be used.
func (s *Store) check(ctx context.Context, l *layout) (advice []string, err error) {
	for addr, node := range l.primaries() {
		set, err := node.settings(ctx, l.names != nil)
		if err != nil && l.names != nil && ctx.Err() == nil {
			advice = append(advice, fmt.Sprintf("the settings of %s are unchecked: %v", addr, err))
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("redis: ask %s for its settings: %w", addr, err)
		}
		more, err := set.judge(addr, s.eviction, s.managed)
		if err != nil {
			return nil, err
		}
		advice = append(advice, more...)
		if err := s.checkScripts(ctx, addr, node, l.names != nil); err != nil {
			return nil, err
		}
	}
	return advice, nil
}

// settings reads them with CONFIG GET. If that is forbidden, it reads those that INFO contains.
func (n server) settings(ctx context.Context, inCluster bool) (set settings, err error) {
	values := map[string]*string{
		"maxmemory-policy": &set.policy, "appendonly": &set.aof, "appendfsync": &set.fsync,
		"save": &set.save,
	}
	if inCluster {
		values["cluster-require-full-coverage"] = &set.coverage
	}
	for name, value := range values {
		pairs, err := n.ask(ctx, "CONFIG", "GET", name).AsStrMap()
		if _, refused := rueidis.IsRedisErr(err); refused {
			return n.settingsInInfo(ctx)
		}
		if err != nil {
			return set, err
		}
		*value = pairs[name]
		if name == "save" && *value == "" {
			*value = "never"
		}
	}
	return set, nil
}

func (n server) settingsInInfo(ctx context.Context) (set settings, err error) {
	fields, err := n.info(ctx, "memory", "persistence")
	if _, refused := rueidis.IsRedisErr(err); refused {
		return set, nil
	}
	set.policy = fields["maxmemory_policy"]
	set.aof = map[string]string{"0": "no", "1": "yes"}[fields["aof_enabled"]]
	return set, err
}

// judge returns advice for bad settings. It returns an error if the server evicts keys, unless
// eviction is set. A managed service needs no append-only file.
func (set *settings) judge(addr string, eviction, managed bool) (advice []string, err error) {
	if evicts(set.policy) && !eviction {
		return nil, fmt.Errorf("%w: %s, or accept the loss with redis.WithEviction (redis.eviction)",
			ErrEvicts, policyAdvice(addr, set.policy))
	}
	say := func(format string, args ...any) {
		advice = append(advice, fmt.Sprintf(format, args...))
	}
	if text := policyAdvice(addr, set.policy); text != "" {
		advice = append(advice, text)
	}
	if set.coverage == "yes" {
		say("cluster-require-full-coverage of %s is yes: one shard that is down stops all; set it to no", addr)
	}
	switch {
	case set.policy == "": // nothing else is known either
	case set.aof == "yes" && set.fsync != "" && set.fsync != "always":
		say("appendfsync of %s is %s: a crash of its machine may lose the last writes; set it to always if nothing may be lost", addr, set.fsync)
	case set.aof == "yes", managed:
	case set.save == "never":
		say("%s stores nothing on disk, so a restart loses everything; %s", addr, enableAOF)
	case set.save == "":
		say("appendonly of %s is no, and it is unknown whether the server takes snapshots: a restart may lose confirmed data, so the queues are kept in memory too, and have its smaller limits; for a managed service with a replica, use redis.WithManaged (redis.managed), and otherwise %s", addr, enableAOF)
	default:
		say("%s has only snapshots (save %q): a restart loses everything since the last one; %s", addr, set.save, enableAOF)
	}
	return advice, nil
}

// evicts reports whether a maxmemory-policy may evict the keys of a Store; see expiry.go.
func evicts(policy string) bool {
	return policy != "" && policy != "noeviction" && !strings.HasPrefix(policy, "volatile-")
}

// policyAdvice returns advice for a maxmemory-policy that evicts keys or is unknown, or else "". It
// names no command, because rented servers forbid CONFIG.
func policyAdvice(addr, policy string) string {
	switch {
	case policy == "":
		return fmt.Sprintf("Redis at %s does not reveal its settings, so it may evict sessions and "+
			"messages or restart unnoticed: give the user +info", addr)
	case evicts(policy):
		return fmt.Sprintf("maxmemory-policy of Redis at %s is %s, so sessions and messages are lost "+
			"when it is full: set it to noeviction, in redis.conf or in the settings of your provider",
			addr, policy)
	}
	return ""
}

// Advice implements shoal.StorageAdviser. It returns what the last call of Open has found in
// the configuration of the servers, their [Store.Warnings], the text of [Store.Degraded], and which
// of them refuse to wait for their replicas now.
func (s *Store) Advice() []string {
	s.mu.RLock()
	advice := slices.Clone(s.advice)
	s.mu.RUnlock()
	for _, text := range s.Warnings() {
		if !slices.Contains(advice, text) {
			advice = append(advice, text)
		}
	}
	if text := s.Degraded(); text != "" {
		advice = append(advice, text)
	}
	l := cmp.Or(s.layout.Load(), new(layout))
	for _, name := range slices.Sorted(maps.Keys(l.shards)) {
		if l.shards[name].replicas.forbidden.Load() {
			advice = append(advice, fmt.Sprintf("%s refuses WAIT, so messages are acknowledged "+
				"before its replicas have them, and a failover may lose some; give the user +wait, "+
				"or accept that by setting the number of replicas to 0", cmp.Or(name, l.address)))
		}
	}
	return advice
}

// Runs implements shoal.RunTeller with the run_id of all primary servers. It leaves out servers
// that do not answer, or do not reveal it.
func (s *Store) Runs(ctx context.Context) (ids []string, err error) {
	if _, err := s.use(); err != nil {
		return nil, fmt.Errorf("redis: runs: %w", err)
	}
	for _, node := range s.layout.Load().primaries() {
		if id, e := node.run(ctx); e != nil && !lacksCommand(e) {
			err = e
		} else if id != "" {
			ids = append(ids, id)
		}
	}
	if len(ids) == 0 && err != nil {
		return nil, fmt.Errorf("redis: runs: %w", s.closedOr(err))
	}
	return ids, nil
}

// ShardRun implements shoal.ShardedStorage with the run_id of the shard's primary.
func (s *Store) ShardRun(ctx context.Context, name string) (id string, err error) {
	on, err := s.shardNamed(name)
	if err == nil {
		id, err = on.run(ctx)
	}
	if err != nil {
		return "", fmt.Errorf("redis: run: %w", s.closedOr(err))
	}
	return id, nil
}

// run returns the run_id of the server, or "" if it is no primary.
func (n server) run(ctx context.Context) (string, error) {
	fields, err := n.info(ctx, "server", "replication")
	if err != nil || fields["role"] != "master" {
		return "", err
	}
	return fields["run_id"], nil
}

// enableAOF is the remedy for a server without an append-only file. A server that is restarted with
// only the new setting ignores its snapshot, and starts empty.
const enableAOF = "run CONFIG SET appendonly yes, and only then put appendonly yes into its configuration"
