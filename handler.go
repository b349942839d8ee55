package shoal

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/internal/broker/engine"
)

// WithPublishHandler gives the messages with the TopicName "name/argument/topic" to handle, and to
// no subscriber. name is one level that begins with "$", such as "$delayed"; argument is one level.
//
// The broker first treats the message like one to the topic: it rewrites that, adds the mount
// point, checks limits and rights, and calls the publish interceptors. It then calls handle on the
// goroutine of the connection, and acknowledges the message when handle returns nil.
// [Broker.Publish] calls handle too, with an empty Client. Wills and the messages of bridges are
// not given to it.
//
// An error refuses the message; an [*Error] chooses the reason code. MQTT 3 has no refusals, so the
// broker closes the connection, unless the code says that the message will never be accepted: Topic
// Name invalid (0x90) or Not authorized (0x87).
func WithPublishHandler(name string,
	handle func(ctx context.Context, argument string, e *PublishEvent) error,
) Option {
	return func(c *config) { c.handlers = append(c.handlers, handler{name, handle}) }
}

type handler struct {
	name   string
	handle func(context.Context, string, *PublishEvent) error
}

// engineHandlers checks and converts the arguments of WithPublishHandler.
func engineHandlers(list []handler) (all map[string]engine.Handler, err error) {
	for _, h := range list {
		word, ok := strings.CutPrefix(h.name, "$")
		if !ok || validateName(word) != nil || word == "SYS" || word == "share" || word == "shoal" ||
			all[h.name] != nil || h.handle == nil {
			err = errors.Join(err, fmt.Errorf("shoal: WithPublishHandler(%q): it needs a function, and "+
				`a name such as "$later" that neither the broker nor another handler uses`, h.name))
			continue
		}
		if all == nil {
			all = make(map[string]engine.Handler)
		}
		all[h.name] = func(ctx context.Context, argument string, c engine.ClientInfo,
			m engine.Message, packetID uint16,
		) error {
			return h.handle(ctx, argument, &PublishEvent{
				Client: publicClient(&c), Message: publicMessage(&m), PacketID: packetID,
			})
		}
	}
	return all, err
}
