package backup

import (
	"context"
	"fmt"
	"slices"

	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/state/table"
)

// copyTables returns the records of all tables at one moment.
func (s *Service) copyTables() []table.Record {
	return slices.DeleteFunc(s.b.Tables().All(), func(r table.Record) bool {
		name, _ := r.Split()
		return name == ""
	})
}

// writeOf returns the write that restores a record.
func writeOf(r table.Record) table.Write {
	name, key := r.Split()
	return table.Write{Table: name, Changes: []table.Change{
		{Key: key, Value: []byte(r.Value()), Version: table.AnyVersion},
	}}
}

// checkTables returns an error if the broker cannot take the records of a backup.
func (s *Service) checkTables(ctx context.Context, records []table.Record) error {
	if len(records) == 0 {
		return nil
	}
	_, bytes := s.b.Tables().Total()
	for _, r := range records {
		if old := s.b.Tables().Get(r.Key()); old.Version != 0 {
			bytes -= old.Size()
		}
		bytes += r.Size()
	}
	if bytes > s.tables.Limit() {
		return fmt.Errorf("shoal: nothing was restored, because the tables would need %d bytes; %s",
			bytes, setting.Sprintf(s.b.Logger(), "raise {WithTableLimit}"))
	}
	return s.tables.AwaitWritable(ctx)
}

// restoreRecords writes records, with one write for as many of a table as it can take.
func (s *Service) restoreRecords(ctx context.Context, records []table.Record) error {
	for len(records) > 0 {
		w, size := writeOf(records[0]), records[0].Size()
		for records = records[1:]; len(records) > 0; records = records[1:] {
			next := writeOf(records[0])
			if size += records[0].Size(); next.Table != w.Table || size > table.MaxBytes {
				break
			}
			w.Changes = append(w.Changes, next.Changes...)
		}
		if _, err := s.tables.Write(ctx, w.Table, w.Changes); err != nil {
			return err
		}
	}
	return nil
}
