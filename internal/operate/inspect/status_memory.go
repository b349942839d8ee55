package inspect

import (
	"github.com/shoalmq/shoal/internal/base/memory"
	"github.com/shoalmq/shoal/internal/base/setting"
)

// Memory implements inventory.Source.
func (in *Inspector) Memory() *memory.Budget { return in.b.Memory() }

// memoryWarnings says so if only the reserve of this node's memory is left.
func (in *Inspector) memoryWarnings() []string {
	if !in.b.Memory().InReserve() {
		return nil
	}
	who := "the broker"
	if name := in.b.NodeName(); name != "" {
		who = "node " + name
	}
	return []string{setting.Sprintf(in.b.Logger(), "%s is short of memory, and refuses new persistent "+
		"sessions, their subscriptions, and further retained and delayed messages: delete some, or "+
		"raise {WithMemoryLimit}", who)}
}
