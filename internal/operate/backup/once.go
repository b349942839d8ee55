package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/shoalmq/shoal/internal/state/table"
)

// restoredTable has a record for each backup that RestoreOnce has restored. No backup has this
// table, and no restore changes it.
const restoredTable = "shoal.restored"

// Identify returns a text that differs for other backups: the size, and the checksum at the end.
func Identify(f *os.File) (string, error) {
	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	var sum [4]byte
	if _, err := f.ReadAt(sum[:], max(0, info.Size()-4)); err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	return fmt.Sprintf("%d %x", info.Size(), sum), nil
}

// RestoreOnce restores a file, unless the broker or its cluster has restored that file before.
// alone calls its argument while no other node does, and returns the result.
func (s *Service) RestoreOnce(ctx context.Context, path string, o *RestoreOptions,
	alone func(context.Context, func(context.Context) error) error,
) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // errors do not matter after reading
	id, err := Identify(f)
	if err != nil {
		return err
	}
	if err := s.b.AwaitServing(ctx); err != nil {
		return err
	}
	if done, err := s.hasRestored(ctx, id); done || err != nil {
		return err
	}
	return alone(ctx, func(ctx context.Context) error {
		if done, err := s.hasRestored(ctx, id); done || err != nil {
			return err
		}
		if _, err := s.Restore(ctx, io.NewSectionReader(f, 0, 1<<62), o); err != nil {
			return err
		}
		mark := table.Change{Key: id, Value: []byte("restored"), Version: table.AnyVersion}
		_, err := s.tables.Write(s.b.Life(), restoredTable, []table.Change{mark})
		return err
	})
}

func (s *Service) hasRestored(ctx context.Context, id string) (bool, error) {
	if err := s.catchUp(ctx); err != nil {
		return false, err
	}
	return s.b.Tables().Get(table.Key(restoredTable, id)).Version != 0, nil
}
