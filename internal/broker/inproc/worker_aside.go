package inproc

import (
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/base/redact"
	"github.com/shoalmq/shoal/internal/broker/engine"
)

// A Handler sets a message aside by returning a SetAsideError. That is no failure. The node with
// the session makes the dead letter, because only it can delay the acknowledgement until the letter
// is stored, and knows whether the message is a letter that was sent again.

// SetAsideError is the result of shoal.SetAside.
type SetAsideError struct{ Reason string }

// Error implements error.
func (e *SetAsideError) Error() string { return "the message is set aside: " + e.Reason }

func isSetAside(err error) bool {
	_, ok := errors.AsType[*SetAsideError](err)
	return ok
}

// OnSetAside must be called before Run. A Dispatcher on this node calls keep for each
// message that a Handler has set aside, and then acknowledges the message.
func (w *Worker) OnSetAside(keep func(m *engine.Message, d *Delivery, reason string)) {
	w.keep = keep
}

// keepIfSetAside returns the result of a Handler, or nil if that has set the message aside.
func (w *Worker) keepIfSetAside(q queued, result error) error {
	aside, ok := errors.AsType[*SetAsideError](result)
	if !ok {
		return result
	}
	w.keep(&q.message, q.delivery, aside.Reason)
	return nil
}

// answerForSetAside returns the answer to handleRequest for a message that was set aside.
func (w *Worker) answerForSetAside(aside *SetAsideError) []byte {
	// The other node shortens the reason further, after it has removed the secrets that it knows.
	return fmt.Appendf([]byte{answerSetAside}, "%.4096s",
		redact.For(w.b.Logger().Handler(), aside.Reason))
}
