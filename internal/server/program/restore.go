package program

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/operate/backup"
)

// restoredName is the file in the data directory that says which backup has been restored.
const restoredName = "restored"

// restore restores the backup that the key restore names, unless that was done at an earlier start.
// It uses a broker of its own, without listeners and bridges, so that nothing is published before
// the sessions exist. data returns the options with which that broker has the program's data.
func (a *App) restore(ctx context.Context, data func() ([]shoal.Option, error)) error {
	if a.Restore == "" {
		return nil
	}
	if storeKind(a.Restore) != "" {
		if err := a.restoreStore(ctx, data); err != nil {
			return fmt.Errorf("restore: %s: %w", a.Restore, err)
		}
		return nil
	}
	f, err := os.Open(a.Restore)
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	defer func() { _ = f.Close() }() // errors do not matter after reading
	id, err := backup.Identify(f)
	if err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	id += "\n"
	mark := filepath.Join(a.dir, a.Cluster.NodeName, restoredName)
	switch done, err := os.ReadFile(mark); {
	case string(done) == id:
		a.Log.Info("the backup was restored at an earlier start; the key restore can be removed",
			"file", a.Restore)
		return nil
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("restore: %w", err)
	}
	opts, err := data()
	if err != nil {
		return err
	}
	a.Log.Info("restoring a backup; the listeners open afterwards", "file", a.Restore)
	s, err := a.restoreInto(ctx, f, opts, shoal.BackupOptions{})
	switch {
	case errors.Is(err, shoal.ErrNotEmpty):
		return fmt.Errorf("restore: %s was not restored, because the broker has other data, or "+
			"a part of it from a start that was interrupted; delete that data (%s) to restore the "+
			"file, or remove the key restore to keep it", a.Restore, a.dir)
	case err != nil:
		return fmt.Errorf("restore: %s: %w", a.Restore, err)
	}
	a.Log.Info("the backup was restored", "sessions", s.Sessions, "messages", s.Messages,
		"retained", s.Retained)
	return writeSynced(mark, id)
}

func (a *App) restoreInto(ctx context.Context, f *os.File, opts []shoal.Option,
	o shoal.BackupOptions,
) (s shoal.BackupSummary, err error) {
	err = a.withBroker(ctx, opts, func(b *shoal.Broker) (err error) {
		s, err = b.Restore(ctx, f, o)
		return err
	})
	return s, err
}

// withBroker calls use with a broker that has no listeners and bridges, and stops it afterwards.
func (a *App) withBroker(ctx context.Context, opts []shoal.Option, use func(*shoal.Broker) error,
) error {
	b, err := shoal.New(append(opts, shoal.WithAnonymous(), shoal.WithLimits(limits(a.Loaded)),
		shoal.WithCapabilities(capabilities(&a.MQTT.Options.Capabilities)),
		shoal.WithMemoryLimit(a.memory.broker), shoal.WithSysInterval(-1),
		shoal.WithLogger(atLeast(a.Log, slog.LevelWarn)))...)
	if err != nil {
		return err
	}
	if err := b.Start(ctx); err != nil {
		return a.advise(err)
	}
	err = b.Ready(ctx)
	if err == nil {
		err = use(b)
	}
	return errors.Join(err, stop(ctx, a.DrainTimeout, b))
}

// writeSynced writes a file that survives a loss of power.
func writeSynced(path, content string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(content)
	if dir, err := os.Open(filepath.Dir(path)); err == nil {
		_ = dir.Sync() // not all systems can sync a directory
		_ = dir.Close()
	}
	return errors.Join(err, f.Sync(), f.Close())
}
