package persist

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/broker/retain"
	"github.com/shoalmq/shoal/internal/state/table"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/lease"
)

// Config is what a Manager needs of its broker.
type Config struct {
	Storage kv.Storage // nil if there is none
	Log     *slog.Logger
	Go      func(func()) // starts a goroutine for which Shutdown waits
	// LeaseLost stops the broker, because all that it has in memory is outdated.
	LeaseLost func(context.Context)

	Tables          *table.State
	Retained        *retain.Store
	Bans            *bans.List
	Sessions, Wills Contents
}

// Contents returns the keys that the broker has in a Space, and a function that stores the present
// value of any key, or deletes the key.
type Contents func(context.Context) (keys []string, write func(key string))

// Manager opens and closes the Storage of a broker, and runs the goroutine of its writer.
//
// A broker calls Open, Restore, Run and Watch when it starts, and LeaveWhole, StopWriting and Close
// when it stops, each in that order. The data of a cluster belongs to all nodes, so a node leaves
// out Restore and Watch.
//
// A single broker on a store that others can reach too, such as Redis, holds the lease of that
// store from before its first read until after its last commit. When the store may have lost data,
// the Manager writes everything again that the broker has in memory, and deletes what it does not
// have. Nothing is deleted wholesale, so a crash during that leaves the store no worse than it was.
//
// The Manager knows the records of tables, retained messages and bans. The engine reads and writes
// those of sessions and wills.
type Manager struct {
	cfg         Config
	writer      *kv.Writer    // nil without a Storage, and in a cluster
	lease       *lease.Single // nil unless a single broker has a store that others can reach
	stopWriting func()        // nil until Run
	// endLease stops the renewals, releases the lease, and returns lease.ErrTaken if it was lost.
	// It is nil until the lease is acquired.
	endLease func() error
	// lostUnseenAt is when the broker has started on a store that may have gone back.
	lostUnseenAt atomic.Pointer[time.Time]
}

// NewManager returns the Manager of a single broker. It does no I/O.
func NewManager(cfg Config) *Manager {
	k := &Manager{cfg: cfg}
	if cfg.Storage != nil {
		k.writer = kv.NewWriter(cfg.Storage, cfg.Log)
	}
	if shared, ok := cfg.Storage.(kv.FencedStorage); ok {
		k.lease = lease.NewSingle(shared, cfg.Log)
		k.writer.CommitThrough(k.lease.Commit)
	}
	return k
}

// JoinCluster leaves the data and the lease to a cluster. It is called before Open.
func (k *Manager) JoinCluster() { k.writer, k.lease = nil, nil }

// Writer returns the writer of a single broker that has a Storage, or nil.
func (k *Manager) Writer() *kv.Writer { return k.writer }

// Rewrites reports whether the Manager may ask for Config.Sessions and Config.Wills.
func (k *Manager) Rewrites() bool { return k.lease != nil }

// Open opens the Storage, and logs its advice until life ends.
func (k *Manager) Open(ctx, life context.Context) error {
	if o, ok := k.cfg.Storage.(kv.Opener); ok {
		err := o.Open(ctx)
		if err != nil && (k.writer != nil || !isUnreachable(err)) {
			return fmt.Errorf("shoal: open storage: %w", err)
		}
		if err != nil {
			k.cfg.Log.Error("cannot reach the store; this node starts without it, and tries again",
				"error", err)
			k.cfg.Go(func() { k.openLater(life, o) })
		}
	}
	k.logAdvice(life)
	return nil
}

// isUnreachable reports whether a store could not be opened because it does not answer. A node of a
// cluster then starts nevertheless, since the others may need it for a majority.
func isUnreachable(err error) bool {
	var network net.Error
	return errors.As(err, &network) || errors.Is(err, io.EOF) ||
		errors.Is(err, context.DeadlineExceeded)
}

// openLater opens the store when it answers. Until then, all calls of the store fail.
func (k *Manager) openLater(life context.Context, o kv.Opener) {
	for last := ""; ; {
		if !syncx.Sleep(life, kv.MaxRetryInterval) {
			return
		}
		err := o.Open(life)
		if err == nil {
			return
		}
		if text := err.Error(); text != last && !isUnreachable(err) {
			k.cfg.Log.Error("cannot open the store", "error", err)
			last = text
		}
	}
}

// adviceInterval is how often the store is asked for new advice.
const adviceInterval = 5 * time.Second

// logAdvice logs what the store says about its configuration, now and whenever it says something
// new, until the broker stops.
func (k *Manager) logAdvice(life context.Context) {
	a, ok := k.cfg.Storage.(kv.StorageAdviser)
	if !ok {
		return
	}
	var said []string
	logNews := func() {
		now := a.Advice()
		for _, text := range now {
			if !slices.Contains(said, text) {
				k.cfg.Log.Warn("the store is configured so that it can lose data", "advice", text)
			}
		}
		said = now
	}
	logNews()
	k.cfg.Go(func() {
		for syncx.Sleep(life, adviceInterval) {
			logNews()
		}
	})
}

// Run runs the goroutine that commits changes, until StopWriting.
func (k *Manager) Run(commit func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	k.stopWriting = func() {
		cancel()
		<-done
	}
	go func() {
		defer close(done)
		commit(ctx)
	}()
}

// StopWriting returns when the goroutine of Run has ended. Nothing may write any more.
func (k *Manager) StopWriting() {
	if k.stopWriting != nil {
		k.stopWriting()
	}
}

// Close releases the lease, and closes the Storage.
func (k *Manager) Close() (err error) {
	if k.cfg.Storage == nil {
		return nil
	}
	if k.endLease != nil {
		err = k.endLease()
	}
	return errors.Join(err, k.cfg.Storage.Close())
}
