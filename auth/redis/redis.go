package redis

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/redis/rueidis"

	"github.com/shoalmq/shoal/auth/acl"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/base/redisconn"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// Config is the configuration for [New].
type Config struct {
	// URL is the address of Redis; see the package documentation. Required.
	URL string
	// TLS is the TLS configuration for rediss://. It overrides parameters in the URL.
	TLS *tls.Config
	// UsersKey is the key of the hash with all users. Default "comqtt:auth".
	UsersKey string
	// RulesKey is the prefix of the keys of hashes with rules, which is followed by a colon and
	// the name of the user. Default "comqtt:acl".
	RulesKey string
	// Change may modify the options of the Redis client after the URL was parsed. Default:
	// none.
	Change func(*rueidis.ClientOption)
	// Source has the options for users and rules; see package auth/source.
	Source source.Config
}

// New creates an Authenticator. It does no I/O.
func New(cfg Config) (*source.Authenticator, error) {
	r, err := newStore(cfg)
	if err != nil {
		return nil, err
	}
	cfg.Source.Name = cmp.Or(cfg.Source.Name, "redis")
	return source.New(r, cfg.Source)
}

func newStore(cfg Config) (*store, error) {
	if cfg.URL == "" {
		return nil, errors.New("redis: Config.URL is empty; write it as redis://user:password@host:6379/0")
	}
	option, err := redisconn.ParseURL(cfg.URL)
	if err != nil {
		return nil, fmt.Errorf("redis: Config.URL cannot be read; %w", err)
	}
	option.DisableCache = true // package source has a cache
	// In a Redis Cluster, a primary that stands still redirects nobody to its successor.
	option.ClusterOption.ShardsRefreshInterval = time.Second
	if cfg.TLS != nil {
		option.TLSConfig = cfg.TLS
		option.Sentinel.TLSConfig = cfg.TLS
	}
	if cfg.Change != nil {
		cfg.Change(&option)
	}
	r := &store{option: option, users: cfg.UsersKey, rules: cfg.RulesKey, order: cfg.Source.Order}
	r.users = cmp.Or(r.users, "comqtt:auth")
	r.rules = cmp.Or(r.rules, "comqtt:acl")
	if cfg.Source.Order == acl.AsWritten {
		return nil, errors.New("redis: Config.Source.Order is acl.AsWritten; the fields of a hash have no order")
	}
	return r, nil
}

// store implements source.Source.
type store struct {
	access.ByName

	option       rueidis.ClientOption
	users, rules string
	order        acl.Order

	mu         sync.Mutex // guards the fields below; held only for a short time
	client     rueidis.Client
	connecting chan struct{} // closed at the end of the current attempt; nil if there is none
	failed     error         // the error of the last attempt
	closed     bool
	attempts   sync.WaitGroup
}

// connected returns the client, and connects first if necessary. Concurrent callers wait for the
// same attempt.
func (r *store) connected(ctx context.Context) (rueidis.Client, error) {
	r.mu.Lock()
	switch {
	case r.closed:
		r.mu.Unlock()
		return nil, errors.New("redis: closed")
	case r.client != nil:
		defer r.mu.Unlock()
		return r.client, nil
	case r.connecting == nil:
		r.connecting = make(chan struct{})
		r.attempts.Add(1)
		go r.connect(r.connecting)
	}
	attempt := r.connecting
	r.mu.Unlock()
	select {
	case <-attempt:
	case <-ctx.Done():
		return nil, fmt.Errorf("redis: connect to %s: %w", r.where(), context.Cause(ctx))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.client == nil {
		return nil, fmt.Errorf("redis: connect to %s: %w", r.where(), r.failed)
	}
	return r.client, nil
}

func (r *store) where() string { return strings.Join(r.option.InitAddress, ", ") }

func (r *store) connect(done chan struct{}) {
	defer r.attempts.Done()
	client, err := redisconn.New(r.option)
	r.mu.Lock()
	if r.closed && err == nil {
		defer client.Close()
		client = nil
		err = errors.New("redis: closed")
	}
	if err == nil {
		r.client = client
	}
	r.failed = err
	r.connecting = nil
	r.mu.Unlock()
	close(done)
}

// Close implements io.Closer.
func (r *store) Close() error {
	r.mu.Lock()
	client := r.client
	r.client = nil
	r.closed = true
	r.mu.Unlock()
	if client != nil {
		client.Close()
	}
	r.attempts.Wait()
	return nil
}

// Check returns an error if the connection does not work.
func (r *store) Check(ctx context.Context) error {
	c, err := r.connected(ctx)
	if err != nil {
		return err
	}
	if err := c.Do(ctx, c.B().Ping().Build()).Error(); err != nil {
		return fmt.Errorf("redis: ping %s: %w", r.where(), err)
	}
	return nil
}

// record is a stored user. comqtt also writes the fields client, username and remote, but does not
// use them; neither does this package.
type record struct {
	Password   string            `json:"password"`
	Salt       string            `json:"salt"`
	Described  bool              `json:"described"`
	Allow      bool              `json:"allow"`
	Superuser  bool              `json:"superuser"`
	Attributes map[string]string `json:"attributes"`
}

// User implements source.Source.
func (r *store) User(ctx context.Context, q *source.Query) (*source.User, error) {
	c, err := r.connected(ctx)
	if err != nil {
		return nil, err
	}
	data, err := c.Do(ctx, c.B().Hget().Key(r.users).Field(q.Name).Build()).AsBytes()
	switch {
	case rueidis.IsRedisNil(err):
		return nil, source.ErrUnknownUser
	case err != nil:
		return nil, fmt.Errorf("redis: HGET %s: %w", r.users, err)
	}
	var u record
	if err := json.Unmarshal(data, &u); err != nil {
		return nil, fmt.Errorf("%w: redis: a field of %s is no JSON object of a user: %w",
			source.ErrMalformed, r.users, err)
	}
	return &source.User{
		Hash: u.Password, Salt: u.Salt, Disabled: !u.Allow, Superuser: u.Superuser,
		Described: u.Described, Attributes: u.Attributes,
	}, nil
}

// UserExists implements shoal.UserChecker.
func (r *store) UserExists(ctx context.Context, name string) (bool, error) {
	return source.Has(ctx, r, name)
}

// Rules implements source.Source.
func (r *store) Rules(ctx context.Context, s *source.Subject) (*acl.List, error) {
	c, err := r.connected(ctx)
	if err != nil {
		return nil, err
	}
	key := r.rules + ":" + s.Name
	fields, err := c.Do(ctx, c.B().Hgetall().Key(key).Build()).AsStrMap()
	if e, ok := rueidis.IsRedisErr(err); ok && strings.HasPrefix(e.Error(), "WRONGTYPE") {
		// The name is a part of the key, so a client can choose that of some other value.
		err = fmt.Errorf("%w: %w", source.ErrRejected, err)
	}
	if err != nil {
		return nil, fmt.Errorf("redis: HGETALL of a hash %s:…: %w", r.rules, err)
	}
	filters := slices.Sorted(maps.Keys(fields)) // so that the errors are always in the same order
	var rules []acl.Rule
	var errs []error
	for _, f := range filters {
		list, err := r.rule(f, fields[f])
		if err != nil {
			errs = append(errs, fmt.Errorf("redis: %q of %q: %w", f, key, err))
		}
		rules = append(rules, list...)
	}
	list, err := acl.Compile(r.order, rules)
	return list, errors.Join(append(errs, err)...)
}

// rule parses an access number or a JSON object. Invalid values deny.
func (r *store) rule(filter, value string) ([]acl.Rule, error) {
	if n, err := strconv.Atoi(value); err == nil {
		return acl.FromNumber(r.order, filter, n)
	}
	denied := []acl.Rule{{Effect: acl.Deny, Filter: filter}}
	var s acl.Spec
	d := json.NewDecoder(bytes.NewReader([]byte(value)))
	d.DisallowUnknownFields()
	if err := d.Decode(&s); err != nil || d.More() {
		return denied, errors.New("it is neither an access number nor a JSON object of a rule")
	}
	if s.Topic != "" || s.Topics != nil {
		return denied, errors.New("the topic is the field; the rule must have none")
	}
	s.Topic = filter
	rules, err := s.Rules()
	if err != nil {
		return denied, err
	}
	return rules, nil
}
