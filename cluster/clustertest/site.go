package clustertest

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/storage/disk"
)

// Site is a single broker with a disk, such as a gateway in a plant. A test can kill it and start
// it again. Its methods fail the test if there is an error. Except for Broker and DialContext, they
// must be called on the goroutine of the test.
type Site struct {
	t      testing.TB
	path   string
	newApp func() Application

	broker atomic.Pointer[shoal.Broker]
	store  *disk.Store
	app    *runningApplication
	dying  sync.WaitGroup // goroutines that shut down brokers that were killed
}

// NewSite starts a single broker with a store of package storage/disk in a temporary directory, and
// waits until it serves clients. The site is stopped at the end of the test.
//
// newApp is called at each start, so that the application starts without memory, like a new
// process. Its options must say who may connect. To connect the site to a cluster, give it an MQTT
// bridge that dials over a [Cluster.Link].
func NewSite(t testing.TB, newApp func() Application) *Site {
	t.Helper()
	s := &Site{t: t, path: filepath.Join(t.TempDir(), "store"), newApp: newApp}
	t.Cleanup(func() {
		if s.Broker() != nil {
			s.Stop()
		}
		s.dying.Wait()
	})
	s.Restart()
	return s
}

// Broker returns the current broker of the site, or nil while the site is down.
func (s *Site) Broker() *shoal.Broker { return s.broker.Load() }

var errSiteDown = errors.New("clustertest: the site is down")

// DialContext connects to the site as a device would. The caller closes the connection.
func (s *Site) DialContext(ctx context.Context) (net.Conn, error) {
	b := s.Broker()
	if b == nil {
		return nil, errSiteDown
	}
	return dialIn(b, func() (net.Conn, error) { return b.Dial(ctx) })
}

// Restart starts a site that was killed or stopped, with what it has stored, and waits until it
// serves clients.
func (s *Site) Restart() {
	s.t.Helper()
	if s.Broker() != nil {
		s.t.Fatal("clustertest: the site is running")
	}
	app := s.newApp()
	s.store = disk.Open(s.path, disk.WithNoSync()) // only the process is killed, not the machine
	own := []shoal.Option{shoal.WithStorage(s.store), shoal.WithLogger(slog.New(slog.DiscardHandler))}
	b, err := shoal.New(append(own, app.Options...)...)
	if err != nil {
		s.t.Fatalf("clustertest: site: %v", err)
	}
	startProcess(b)
	if err := b.Start(context.Background()); err != nil {
		s.t.Fatalf("clustertest: the site does not start: %v", err)
	}
	s.broker.Store(b)
	s.app = app.start(b, func(err error) {
		if s.Broker() == b {
			s.t.Errorf("clustertest: the application on the site has failed: %v", err)
		}
	})
	if err := awaitReady(b); err != nil {
		s.t.Fatalf("clustertest: the site does not serve after a minute: %v", err)
	}
}

// Kill stops the site like kill -9: it sends and stores nothing more, and calls no hook. The
// context of its [Application] ends.
func (s *Site) Kill() {
	s.t.Helper()
	b := s.takeBroker()
	killProcess(b)
	// The store is left with the commits that were complete, and is unlocked for the next process.
	if err := s.store.Close(); err != nil {
		s.t.Errorf("clustertest: site: %v", err)
	}
	s.dying.Go(func() { reap(b) })
	s.app.stop()
}

// Stop ends the site gracefully.
func (s *Site) Stop() {
	s.t.Helper()
	if err := endProcess(s.takeBroker()); err != nil {
		s.t.Errorf("clustertest: the site did not stop cleanly: %v", err)
	}
	s.app.stop()
}

func (s *Site) takeBroker() *shoal.Broker {
	s.t.Helper()
	b := s.broker.Swap(nil)
	if b == nil {
		s.t.Fatal("clustertest: the site is down already")
	}
	return b
}
