package history_test

import (
	"testing"

	"github.com/shoalmq/shoal/cluster/history"
)

func TestPresence(t *testing.T) {
	// watches has the client "on" connected to n1, and the client "off" gone.
	watches := func(view map[string]string) func(*script) {
		return func(s *script) {
			s.as("off", "n2").open(clean).drop()
			s.as("on", "n2").open(clean).lost().at("n1").open(clean).drained()
			for id, node := range view {
				s.add(history.Event{Kind: history.Watched, Client: id, Node: node})
			}
		}
	}
	wrong := one(history.PresenceWrong)
	run(t, []scenario{
		{"true", watches(map[string]string{"on": "n1", "off": ""}), nil},
		{"a short visit was skipped", watches(map[string]string{"on": "n1"}), nil},
		{"still online", watches(map[string]string{"on": "n1", "off": "n2"}), wrong},
		{"offline came last", watches(map[string]string{"on": "", "off": ""}), wrong},
		{"on its earlier node", watches(map[string]string{"on": "n2", "off": ""}), wrong},
		{"never reported", watches(map[string]string{"off": ""}), wrong},
	}, history.Options{})
}
