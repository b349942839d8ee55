package inproc

import (
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/broker/engine"
)

// A Handler dead-letters a message by Delivery.SetAside, or by returning a SetAsideError. That is
// no failure. The node with the session makes the dead letter, because only it can delay the
// acknowledgement until the letter is stored, and knows whether the message is a letter that was
// sent again.

// SetAsideError is the result of shoal.SetAside.
type SetAsideError struct{ Reason string }

// Error implements error.
func (e *SetAsideError) Error() string { return "the message is dead-lettered: " + e.Reason }

func isSetAside(err error) bool {
	_, ok := errors.AsType[*SetAsideError](err)
	return ok
}

// OnSetAside must be called before Run. A Dispatcher on this node calls keep for each
// message that a Handler has dead-lettered, and then acknowledges the message.
func (w *Worker) OnSetAside(keep func(m *engine.Message, d *Delivery, reason string)) {
	w.keep = keep
}

// SetAside makes the message a dead letter if the running call of its Handler returns nil.
func (d *Delivery) SetAside(reason string) { d.aside.Store(&reason) }

// reasonOf returns the reason for the dead letter of a message whose last call has returned err.
func (w *Worker) reasonOf(err error) string {
	if aside, ok := errors.AsType[*SetAsideError](err); ok {
		return aside.Reason
	}
	return fmt.Sprintf("the handler has failed in each attempt: %.400q", w.redacted(err))
}

// acknowledge finishes the messages of a call that has returned nil.
func (w *Worker) acknowledge(items []*Item) {
	for _, it := range items {
		if reason := it.Delivery.aside.Load(); reason != nil {
			w.keep(&it.Message, &it.Delivery, *reason)
		}
		it.Delivery.Acknowledge()
	}
}

func (w *Worker) setAside(it *Item, reason string) {
	w.keep(&it.Message, &it.Delivery, reason)
	it.Delivery.Acknowledge()
}

// answerForSetAside returns the answer to another node for a message that was
// dead-lettered.
func (w *Worker) answerForSetAside(reason string) []byte {
	// The other node shortens the reason further, after it has removed the secrets that it knows.
	return fmt.Appendf([]byte{answerSetAside}, "%.4096s", redact.For(w.b.Logger().Handler(), reason))
}
