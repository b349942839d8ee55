package backup

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shoalmq/shoal/internal/base/clock"
	"github.com/shoalmq/shoal/internal/base/setting"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/state/table"
)

// copyTables returns the records of all tables at one moment.
func (s *Service) copyTables() []table.Record {
	return slices.DeleteFunc(s.b.Tables().All(), func(r table.Record) bool {
		name, _ := r.Split()
		return name == "" || name == inventory.RestoreTable || name == restoredTable ||
			name == clock.Table
	})
}

// writeOf returns the write that restores a record.
func writeOf(r table.Record) table.Write {
	name, key := r.Split()
	return table.Write{Table: name, Changes: []table.Change{
		{Key: key, Value: []byte(r.Value()), Version: table.AnyVersion},
	}}
}

// otherRecords returns the records that the broker has besides those of a backup, in the tables
// that a restore is about. records are sorted by their keys.
func (s *Service) otherRecords(records []table.Record, o *RestoreOptions) []table.Record {
	byKey := func(r table.Record, key string) int { return strings.Compare(r.Key(), key) }
	return slices.DeleteFunc(s.copyTables(), func(r table.Record) bool {
		_, restored := slices.BinarySearchFunc(records, r.Key(), byKey)
		return restored || !o.takes(r) || r.Key() == firstUsersKey
	})
}

// tableChange writes a record, or deletes it.
type tableChange struct {
	table.Record
	deletes bool
}

// changesOf returns the changes that write records and delete others. Those of a table are
// together, so that one write can have them all, and start with the deletions.
func changesOf(records, deleted []table.Record) (changes []tableChange) {
	for _, r := range deleted {
		changes = append(changes, tableChange{r, true})
	}
	for _, r := range records {
		changes = append(changes, tableChange{r, false})
	}
	slices.SortStableFunc(changes, func(a, b tableChange) int {
		first, _ := a.Split()
		second, _ := b.Split()
		return strings.Compare(first, second)
	})
	return changes
}

// resumedBy names the tenants that are suspended or deleted now, and active after the changes.
func (s *Service) resumedBy(changes []tableChange) string {
	var resumed names
	for _, c := range changes {
		name, tenant := c.Split()
		if name != inventory.TenantsTable {
			continue
		}
		old := s.b.Tables().Get(c.Key())
		if old.Version != 0 && !isActiveTenant(old) && (c.deletes || isActiveTenant(c.Record)) {
			resumed.add(nounTenant, tenant)
		}
	}
	return resumed.String()
}

// isActiveTenant reads a record of package tenants.
func isActiveTenant(r table.Record) bool {
	var tenant struct{ State string }
	err := json.Unmarshal([]byte(r.Value()), &tenant)
	return err == nil && tenant.State == "active"
}

// checkTables returns an error if the broker cannot take the changes.
func (s *Service) checkTables(ctx context.Context, changes []tableChange) error {
	if len(changes) == 0 {
		return nil
	}
	_, bytes := s.b.Tables().Total()
	for _, c := range changes {
		if old := s.b.Tables().Get(c.Key()); old.Version != 0 {
			bytes -= old.Size()
		}
		if !c.deletes {
			bytes += c.Size()
		}
	}
	if bytes > s.tables.Limit() {
		return fmt.Errorf("shoal: nothing was restored, because the tables would need %d bytes; %s",
			bytes, setting.Sprintf(s.b.Logger(), "raise {WithTableLimit}"))
	}
	return s.tables.AwaitWritable(ctx)
}

// restoreRecords makes the changes, with one write for as many of a table as it can take.
func (s *Service) restoreRecords(changes []tableChange, report func()) error {
	for len(changes) > 0 {
		name, _ := changes[0].Split()
		var write []table.Change
		var size int64
		for _, c := range changes[:min(len(changes), table.MaxChanges)] {
			w := writeOf(c.Record)
			size += c.Size()
			if w.Table != name || size > table.MaxBytes {
				break
			}
			if c.deletes {
				w.Changes[0].Value = nil
			}
			write = append(write, w.Changes[0])
		}
		if _, err := s.tables.Write(s.b.Life(), name, write); err != nil {
			return err
		}
		changes = changes[len(write):]
		report()
	}
	return nil
}

// markUnfinished records that a restore has started, so that the status shows it if it does not
// end. A restore does not depend on that.
func (s *Service) markUnfinished(backup *Summary, o *RestoreOptions) {
	text := "the backup of " + backup.Began.UTC().Format(time.RFC3339)
	if len(o.Tables) > 0 {
		text = strings.Join(o.Tables, " and ") + " from " + text
	}
	var marks []table.Change
	for _, key := range o.markKeys() {
		mark := table.Change{Key: key, Value: []byte(text), Version: table.AnyVersion}
		marks = append(marks, mark)
	}
	if _, err := s.tables.Write(s.b.Life(), inventory.RestoreTable, marks); err != nil {
		s.b.Logger().Warn("the status will not show it if this restore fails", "error", err)
	}
}

// markFinished deletes the marks of this restore, and of earlier ones that it has made good.
func (s *Service) markFinished(o *RestoreOptions) error {
	var marks []table.Change
	for _, r := range s.b.Tables().List(inventory.RestoreTable, "", "", table.MaxChanges) {
		if _, key := r.Split(); len(o.Tables) == 0 || slices.Contains(o.Tables, key) {
			marks = append(marks, table.Change{Key: key, Version: table.AnyVersion})
		}
	}
	_, err := s.tables.Write(s.b.Life(), inventory.RestoreTable, marks)
	return err
}
