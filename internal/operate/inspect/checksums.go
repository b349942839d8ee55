package inspect

import (
	"github.com/shoalmq/shoal/internal/broker/bans"
	"github.com/shoalmq/shoal/internal/state/record"
)

// Checksums implements inventory.Source. It leaves out the retained messages and the bans that
// expire, since each node removes these by its own timer.
func (in *Inspector) Checksums() map[string]uint64 {
	sums := in.cluster.State().Checksums()
	for _, m := range in.b.RetainedStore().All {
		if m.Expires == 0 {
			sums.Add("retained messages", string(record.AppendMessage(nil, m)))
		}
	}
	for _, ban := range in.b.BanList().Snapshot() {
		if ban.Until.IsZero() {
			sums.Add("bans", bans.Append(nil, &ban))
		}
	}
	for _, r := range in.b.Tables().All() {
		sums.Add("tables", string(r.Append(nil)))
	}
	return sums
}
