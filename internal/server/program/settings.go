package program

import (
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/operate/inventory"
)

// showSettings gives the broker the settings in force, for the dashboard. The keys in restart, and
// those below them, keep the values that they had.
func (a *App) showSettings(b *shoal.Broker, restart []string) {
	waits := func(s inventory.Setting) bool {
		return slices.ContainsFunc(restart, func(key string) bool {
			rest, ok := strings.CutPrefix(s.Key, key)
			return ok && (rest == "" || rest[0] == '.' || rest[0] == '[')
		})
	}
	var list []inventory.Setting
	for _, s := range a.inForce.Settings(effective(a.inForce, b)) {
		list = append(list, inventory.Setting{Key: s.Key, Value: s.Value, Origin: s.Origin})
	}
	list = slices.DeleteFunc(list, waits)
	for _, s := range a.shown {
		if waits(s) {
			s.NeedsRestart = true
			list = append(list, s)
		}
	}
	slices.SortFunc(list, func(a, b inventory.Setting) int { return strings.Compare(a.Key, b.Key) })
	for key, value := range a.inForce.Common() {
		if !waits(inventory.Setting{Key: key}) {
			inventory.Of(b).SetCommon(key, value)
		}
	}
	a.shown = list
	inventory.Of(b).SetSettings(func() []inventory.Setting { return list })
}
