package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/redisconn"
	"github.com/shoalmq/shoal/internal/base/syncx"
)

// ErrNotOpen is returned by Commit and Scan before Store.Open.
var ErrNotOpen = errors.New("redis: not open")

// Store stores entries in Redis. Create one with [Open]. All methods may be called
// concurrently.
type Store struct {
	url     string
	prefix  string
	changes []func(*rueidis.ClientOption)
	calls   atomic.Uint64 // the number of the last call that writes; see nextCall
	// eviction accepts a server that evicts keys.
	eviction       bool
	queuesInMemory bool
	managed        bool
	maxReplicas    int

	layout   atomic.Pointer[layout] // nil until the Store is open; replaced with mu held
	moving   movingSlots
	volatile atomic.Bool
	census   census
	life     context.Context //nolint:containedctx // a goroutine begins with each new primary
	stop     func()
	running  sync.WaitGroup

	mu     sync.RWMutex // guards the fields below; held only for a short time
	client *redisconn.Client
	advice []string // of Open
	// warnings are those of watchServers.
	warnings []string

	freeMemory atomic.Pointer[int64] // nil until the servers have been asked
	closed     bool
	// failed has the keys that make failed calls of Commit void; see late.go.
	failed    []string
	releasing bool // the goroutine of releaseDropped runs
}

// Option is an option of [Open].
type Option func(*Store)

// WithPrefix sets the prefix of all keys in Redis. Default "shoal:".
func WithPrefix(prefix string) Option { return func(s *Store) { s.prefix = prefix } }

// WithQueuesInMemory makes brokers keep the whole queue of each session in memory too, so that the
// nodes of a cluster can write it again if Redis loses its data. Give it to all nodes or to none.
// While the Store is [Store.Volatile], brokers keep the queues in memory even without this option.
func WithQueuesInMemory() Option { return func(s *Store) { s.queuesInMemory = true } }

// WithManaged says that Redis is a managed service, which replaces a failed primary by its replica
// and never restarts it with older data. A primary with a replica then needs no append-only file.
// Do not use it for a server of your own, because a primary that restarts empty also empties its
// replicas.
func WithManaged() Option { return func(s *Store) { s.managed = true } }

// WithClientOption changes the options of the Redis client after the URL was parsed, such as
// credentials, TLS and timeouts.
func WithClientOption(change func(*rueidis.ClientOption)) Option {
	return func(s *Store) { s.changes = append(s.changes, change) }
}

// Open returns a Store for the given URL; see the package documentation. It does no I/O; the
// broker calls the method [Store.Open] when it starts. That method also returns an error if the
// URL is invalid.
func Open(url string, opts ...Option) *Store {
	s := &Store{url: url, prefix: "shoal:", maxReplicas: defaultReplicas}
	s.life, s.stop = context.WithCancel(context.Background())
	for _, o := range opts {
		o(s)
	}
	return s
}

// loadingTime is how long Open waits for a server that is loading its data. loadingLook is the
// pause between two attempts.
const (
	loadingTime = 30 * time.Second
	loadingLook = 100 * time.Millisecond
)

// Open implements shoal.Opener. It connects to the server. If the server has just started and
// is still loading its data, Open waits.
func (s *Store) Open(ctx context.Context) error {
	option, err := redisconn.ParseURL(s.url)
	if err != nil {
		return fmt.Errorf("redis: the URL cannot be read; %w", err)
	}
	option.DisableCache = true                                  // entries are read only once
	option.ClusterOption.ShardsRefreshInterval = layoutInterval // to learn of new replicas
	for _, change := range s.changes {
		change(&option)
	}
	client, err := connect(ctx, option)
	for began := time.Now(); err != nil && strings.Contains(err.Error(),
		"LOADING") && ctx.Err() == nil && time.Since(began) < loadingTime; {
		syncx.Sleep(ctx, loadingLook)
		client, err = connect(ctx, option)
	}
	if err != nil {
		return err
	}
	l, err := s.readLayout(ctx, client, "")
	if err != nil {
		client.Close()
		return fmt.Errorf("redis: %w", err)
	}
	advice, err := s.check(ctx, l)
	if err != nil {
		client.Close()
		return err
	}
	s.checkPrimaries(ctx, l)
	if err := s.start(client, l, advice); err != nil {
		return err
	}
	for _, on := range l.shards {
		_, _ = on.replicas.await(ctx) // so that Advice knows whether WAIT is allowed
	}
	return nil
}

// start starts to use a client.
func (s *Store) start(client *redisconn.Client, l *layout, advice []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || s.client != nil {
		client.Close()
		return fmt.Errorf("redis: open: %w", errors.New("already open, or closed"))
	}
	s.client, s.advice = client, advice
	s.useLayout(l)
	s.running.Go(func() { s.watchLayout(client) })
	s.running.Go(s.watchServers)
	s.running.Go(s.sweepRegularly)
	return nil
}

func connect(ctx context.Context, option rueidis.ClientOption) (*redisconn.Client, error) {
	client, err := redisconn.New(option)
	if err != nil {
		return nil, fmt.Errorf("redis: connect to %s: %w", strings.Join(option.InitAddress, ", "),
			err)
	}
	if isCluster(client) {
		return client, nil // some servers have answered, and others may be down
	}
	if err := client.Do(ctx, client.B().Ping().Build()).Error(); err != nil {
		client.Close()
		return nil, fmt.Errorf("redis: ping %s: %w", strings.Join(option.InitAddress, ", "), err)
	}
	return client, nil
}

// Close implements shoal.Storage. Calls in progress fail. It may be called more than once.
func (s *Store) Close() error {
	s.mu.Lock()
	client := s.client
	s.client = nil
	s.closed = true
	s.mu.Unlock()
	s.stop()
	if client != nil {
		client.Close()
	}
	s.running.Wait()
	return nil
}

// Shared implements shoal.SharedStorage.
func (s *Store) Shared() bool { return true }

// Paged implements shoal.PagedStorage.
func (s *Store) Paged(used shoal.Storage) bool { return used == s && !s.queuesInMemory }

func (s *Store) use() (*redisconn.Client, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	switch {
	case s.closed:
		return nil, shoal.ErrStorageClosed
	case s.client == nil:
		return nil, ErrNotOpen
	}
	return s.client, nil
}

// closedOr returns shoal.ErrStorageClosed if that is the cause of err, and otherwise err.
func (s *Store) closedOr(err error) error {
	if err == nil {
		return nil
	}
	if _, closed := s.use(); closed != nil && errors.Is(err, rueidis.ErrClosing) {
		return closed
	}
	return err
}

// The keys of a Space are its tag with one of these suffixes.
const (
	orderSuffix   = ":order"   // a sorted set of the keys of its entries
	entriesSuffix = ":entries" // a hash with their values
	digestsSuffix = ":digests" // a hash with the digests of their bodies, for those that have one
	fenceSuffix   = ":fence"   // a string with its last Fence and the number of the last call
	probeSuffix   = ":probe"   // never exists; see full.go
	markSuffix    = ":mark"    // exists only within a script; see replicas.go
	voidInfix     = ":void:"   // followed by the number of a call; see late.go
)

// tag returns the start of the keys of a Space. In a Redis Cluster, the part in braces determines
// the server. It must not be empty, and must not contain a closing brace.
func (s *Store) tag(space string) string { return s.prefix + "{" + escape(space) + "}" }

// bodiesKey returns the name of the hash that has each body under its digest, and the number of
// entries with that body under "n" + digest. In a Redis Cluster, a script reaches only the keys of
// one tag. So bodies are stored with their entries there, and this hash never exists.
func (s *Store) bodiesKey(client rueidis.Client, tag string) string {
	if isCluster(client) {
		return tag + probeSuffix
	}
	return s.prefix + "bodies"
}

func isCluster(client rueidis.Client) bool { return client.Mode() == rueidis.ClientModeCluster }

func escape(space string) string {
	var name strings.Builder
	for i := range len(space) {
		if c := space[i]; c == '}' || c == '%' {
			fmt.Fprintf(&name, "%%%02x", c)
		} else {
			name.WriteByte(c)
		}
	}
	return name.String()
}
