package builtin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// readFirst reads the files of the first users, and checks them as if there were no users yet.
// named has the shared groups that their rules name.
func readFirst(paths []string, log *slog.Logger) (files []File, named access.GroupSet, err error) {
	for _, path := range paths {
		data, err := textfile.ReadBytes(path)
		if err != nil {
			return nil, nil, fmt.Errorf("the first users: %w", err)
		}
		files = append(files, File{Name: path, Data: data})
	}
	if files == nil {
		return nil, nil, nil
	}
	empty := func(_ context.Context, key string) (*record, error) { return &record{key: key}, nil }
	p, err := newPlan(context.Background(), empty, true, ImportOptions{}, files)
	if err != nil {
		return nil, nil, err
	}
	for _, warning := range p.warnings {
		log.Warn("the first users may not get the permissions that their file means", "note", warning)
	}
	named = make(access.GroupSet)
	for _, w := range p.writes {
		maps.Copy(named, w.record.sharedGroups())
	}
	return files, named, nil
}

// retryInterval is the pause after the first users could not be stored.
const retryInterval = 5 * time.Second

// importFirst imports the first users, unless that has been done. It calls tried after each
// attempt, and goes on until one succeeds: a cluster that is being upgraded has no tables yet.
func (u *Users) importFirst(ctx context.Context, t *shoal.Table, tried func()) {
	defer tried()
	for logged := ""; u.first != nil; {
		switch err := u.tryFirst(By(ctx, "the file of the first users"), t); {
		case err == nil, ctx.Err() != nil, errors.Is(err, shoal.ErrClosed):
			u.first = nil
			return
		case errors.Is(err, shoal.ErrConflict): // another node does the same
			continue
		case err.Error() != logged:
			logged = err.Error()
			u.cfg.Logger.ErrorContext(ctx, "the first users were not imported; trying again",
				"error", err)
		}
		tried()
		syncx.Sleep(ctx, retryInterval)
	}
}

func (u *Users) tryFirst(ctx context.Context, t *shoal.Table) error {
	if mark, err := t.Get(ctx, firstKey); err != nil || mark.Version != 0 {
		return err
	}
	p, err := planFor(ctx, t, ImportOptions{Existing: KeepExisting}, u.first)
	if err != nil {
		return err
	}
	for _, w := range p.writes {
		w.record.first = true
	}
	// The mark comes last, so that an import that is interrupted continues at the next start.
	p.last = []shoal.Record{{Key: firstKey, Value: []byte{recordFormat}}}
	err = u.carryOut(ctx, t, p)
	if err == nil && len(p.result.Notes) > 0 {
		u.cfg.Logger.WarnContext(ctx, "the first users were imported", "notes", p.result.Notes)
	}
	return err
}
