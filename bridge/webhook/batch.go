package webhook

import (
	"bytes"
	"context"
	"encoding/json"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/bridge/document"
)

// Batch is the body of a request.
type Batch struct {
	Bridge string `json:"bridge"`
	Node   string `json:"node,omitempty"`
	Items  []Item `json:"items"` // in order
}

// Item is a message or an event.
type Item struct {
	Message *document.Message `json:"message,omitempty"`
	Event   *document.Event   `json:"event,omitempty"`
}

// item is a message in the session, with its content in the request.
type item struct {
	message shoal.Message
	text    []byte
}

// gatherer combines the messages in the session to batches.
type gatherer struct {
	cfg    *Config
	sub    *shoal.Subscription
	events string // the topic of events
	held   *shoal.Message
}

// next waits for a message. It returns the message together with those that are available already,
// or arrive within Linger, up to the limits of a batch.
func (g *gatherer) next(ctx context.Context) (items []item, err error) {
	if g.held == nil {
		m, err := g.sub.Next(ctx)
		if err != nil {
			return nil, err
		}
		g.held = &m
	}
	more, cancel := context.WithTimeout(ctx, g.cfg.Linger)
	defer cancel()
	for size := 0; ; {
		size += len(g.held.Payload)
		items = append(items, g.item(g.held))
		g.held = nil
		if len(items) == g.cfg.Batch || size >= g.cfg.BatchBytes {
			return items, nil
		}
		m, err := g.sub.Next(more)
		switch {
		case err == nil:
			g.held = &m
		case more.Err() != nil && ctx.Err() == nil:
			return items, nil
		default:
			return nil, err // the messages so far are sent again later
		}
		if size+len(m.Payload) > g.cfg.BatchBytes {
			return items, nil
		}
	}
}

func (g *gatherer) item(m *shoal.Message) item {
	if g.cfg.Body == BodyLines || g.cfg.Body == BodyPayload {
		return item{*m, m.Payload}
	}
	if m.TopicName == g.events {
		return item{*m, encoded(map[string]json.RawMessage{"event": m.Payload})}
	}
	return item{*m, encoded(Item{Message: document.OfMessage(m)})}
}

func encoded(v any) json.RawMessage {
	text, _ := json.Marshal(v) // it cannot fail, because emit has already encoded events
	return text
}

// body returns the body of a request.
func (s *sender) body(items []item) (text []byte) {
	if s.cfg.Body != BodyLines && s.cfg.Body != BodyPayload {
		return batchOf(s.h.Name(), s.h.Node(), items)
	}
	for i := range items {
		text = append(text, items[i].text...)
		if s.cfg.Body == BodyLines && !bytes.HasSuffix(items[i].text, []byte("\n")) {
			text = append(text, '\n')
		}
	}
	return text
}

// batchOf returns a Batch as JSON.
func batchOf(bridge, node string, items []item) []byte {
	list := make([]json.RawMessage, len(items))
	for i := range items {
		list[i] = items[i].text
	}
	return encoded(struct {
		Bridge string            `json:"bridge"`
		Node   string            `json:"node,omitempty"`
		Items  []json.RawMessage `json:"items"`
	}{bridge, node, list})
}
