package delivery

import (
	"strings"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/document"
	"github.com/shoalmq/shoal/internal/base/filterlist"
	"github.com/shoalmq/shoal/internal/base/metrics"
)

// Events is a hook that makes the events of acknowledged and of dropped messages for a bridge.
type Events struct {
	Filters []string
	Host    func() *shoal.BridgeHost // it returns nil until the bridge is bound
	Emit    func(*shoal.BridgeHost, *document.Event)

	wanted filterlist.Matcher // of Filters
}

// Hooks returns the result of a bridge's method OptionalHooks.
func (e *Events) Hooks() []any {
	if len(e.Filters) == 0 {
		return nil
	}
	e.wanted = filterlist.NewMatcher(e.Filters)
	return []any{e}
}

// MessageAcknowledged implements shoal.AcknowledgeObserver.
func (e *Events) MessageAcknowledged(ev shoal.AcknowledgedEvent) {
	h := e.hostFor(ev.Message.TopicName)
	if h == nil {
		return
	}
	event := document.OfAcknowledged(h.Node(), &ev)
	if len(ev.Message.Payload) > largestPayload {
		removePayload(event)
	}
	e.Emit(h, event)
}

// MessageDropped implements shoal.DropObserver. It leaves out what concerns no client. Otherwise a
// bridge with a full queue could make a further event for each event that is dropped.
func (e *Events) MessageDropped(ev shoal.DroppedEvent) {
	if isOfProgram(ev.ClientID) || isOfProgram(ev.TopicName) {
		return
	}
	if h := e.hostFor(ev.TopicName); h != nil {
		e.Emit(h, document.OfDropped(h.Node(), &ev))
	}
}

// WantsDrop implements metrics.DropFilter.
func (e *Events) WantsDrop(ev metrics.DroppedEvent) bool { return e.wanted.Matches(ev.TopicName) }

// isOfProgram reports whether a ClientID or a topic is one that no client can use.
func isOfProgram(name string) bool {
	_, own := shoal.SplitTenant(name)
	return strings.HasPrefix(own, "$shoal/")
}

// hostFor returns the host of the bridge, or nil if no event is wanted for a topic.
func (e *Events) hostFor(topic string) *shoal.BridgeHost {
	if !e.wanted.Matches(topic) {
		return nil
	}
	return e.Host()
}
