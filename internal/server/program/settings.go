package program

import (
	"slices"
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/operate/inventory"
	"github.com/shoalmq/shoal/internal/server/config"
)

// showSettings gives the broker the settings in force, for the dashboard and the status. The keys
// in restart, and those below them, keep the values that they had.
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
	unfed := a.inForce.UnfedBridges()
	inventory.Of(b).SetWarnings(func() []string {
		return append(a.leftBehind(a.dir), idleBridges(b, unfed)...)
	})
}

// idleBridges returns a warning for each of the unfed bridges that is active here, and has not got
// a message.
func idleBridges(b *shoal.Broker, unfed []string) (warnings []string) {
	for _, s := range b.Bridges() {
		if slices.Contains(unfed, s.Name) && s.State == shoal.BridgeRunning && s.Delivered == 0 &&
			s.Queued == 0 {
			warnings = append(warnings, "bridge "+s.Name+": "+config.Unfed)
		}
	}
	return warnings
}
