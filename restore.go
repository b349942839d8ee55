package shoal

import (
	"cmp"
	"context"
	"fmt"

	"github.com/shoalmq/shoal/internal/broker/inproc"
	"github.com/shoalmq/shoal/internal/operate/backup"
)

// WithRestore restores the backup in a file when the broker starts, before any client, bridge or
// Publish gets in. The broker must have no other data; see [ErrNotEmpty]. It records that it has
// restored this backup, so a later start with the same file keeps the newer data. Remove the
// option before you delete the file. An empty path restores nothing.
//
// A single broker restores within [Broker.Start], which returns any error. In a cluster, give all
// nodes the option and the file. One node restores it, and [Broker.Ready] waits for that. After an
// error the nodes keep their clients out and try again, and the log and the status have the error.
func WithRestore(path string) Option { return func(c *config) { c.restore = path } }

// startRestore carries out WithRestore.
type startRestore struct {
	path    string
	hold    *inproc.Hold // keeps the messages of the program and of bridges out
	results chan error   // gets that of the first attempt
}

// addRestore adds the service of WithRestore, if there is a file.
func (p *brokerParts) addRestore() {
	if p.cfg.restore != "" {
		p.restore = &startRestore{path: p.cfg.restore, results: make(chan error, 1)}
		p.cfg.services = append(p.cfg.services,
			Service{Name: "shoal.restore", HoldClients: true, Run: p.restore.run})
	}
}

// run is the Run of the service.
func (r *startRestore) run(ctx context.Context, b *Broker, _ func(error)) error {
	o := &backup.RestoreOptions{Inspector: partsOf(b).inspector}
	err := partsOf(b).backups.RestoreOnce(ctx, r.path, o, b.runAlone)
	if err != nil {
		err = fmt.Errorf("shoal: WithRestore %s: %w", r.path, publicError(err))
	} else {
		r.hold.Release()
	}
	select {
	case r.results <- err:
	default:
	}
	return err
}

// await waits for the restore of a single broker, and stops the broker if that fails. r may be nil.
func (r *startRestore) await(ctx context.Context, b *Broker) (err error) {
	if r == nil || partsOf(b).engine.Cluster() != nil {
		return nil
	}
	select {
	case err = <-r.results:
	case <-ctx.Done():
		err = ctx.Err()
	case <-partsOf(b).engine.Stopping():
		return ErrClosed
	}
	if err != nil {
		partsOf(b).engine.UndoStart(ctx, err)
	}
	return err
}

// runAlone calls fn when no other node is in a call of runAlone, and returns its result.
func (b *Broker) runAlone(ctx context.Context, fn func(context.Context) error) error {
	if _, self := b.Members(); self == "" {
		return fn(ctx)
	}
	turns, stop := context.WithCancel(ctx)
	defer stop()
	results := make(chan error, 1)
	run := func(turn context.Context, _ *Broker, _ func(error)) error {
		err := fn(turn)
		if err != nil && turn.Err() != nil { // this node has lost its turn, and may get another
			return err
		}
		select {
		case results <- err:
		default:
		}
		stop()
		return nil
	}
	err := b.RunService(turns, Service{Name: "shoal.restore-turn", Once: true, Run: run})
	select {
	case err := <-results:
		return err
	default:
		return cmp.Or(err, ctx.Err(), ErrClosed)
	}
}
