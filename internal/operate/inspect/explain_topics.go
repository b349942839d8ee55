package inspect

import (
	"fmt"

	"github.com/shoalmq/shoal/internal/broker/engine"
)

// topicsText says how rewrites and subscriptions at CONNECT concern a subscription that matches.
func (x *explainer) topicsText(filter string) (text string) {
	o := x.s.TopicsOutlook(x.r.Topic, filter)
	if o.Given {
		text += " The broker makes it when the client connects."
	}
	if o.Received != "" {
		text += fmt.Sprintf(" It was rewritten, so the client gets the message as %q.", o.Received)
	}
	return text
}

// rewrittenText says that a topic is the client's own name for another one, or is "".
func rewrittenText(s *engine.Session, clientID, topic string) string {
	to := s.TopicsOutlook(topic, "").Published
	if to == "" {
		return ""
	}
	return fmt.Sprintf(" For %q, the topic %q is rewritten to %q; ask about that one.", clientID,
		topic, to)
}
