package engine

import (
	"context"
	"sync/atomic"

	"github.com/shoalmq/shoal/packets"
)

// pending counts what must happen before a publisher gets its acknowledgement: other nodes
// accept the message, the journal stores it, the replicated log has it. The count begins with 1,
// for the router. The router gives that back last, so that the acceptance cannot complete early.
type pending struct {
	left atomic.Int32
	code atomic.Uint32 // the first reason code of failure, 0 for none
	// The last call of finish calls then, or completer if then is nil.
	callback  func(packets.ReasonCode)
	completer completer
}

// completer receives the result of an acceptance. A struct that has the acceptance as a field and
// is its completer needs one allocation, where a function would need a second one.
type completer interface {
	complete(code packets.ReasonCode)
}

// newPending returns an acceptance that calls then when it is complete. then may be nil if the
// caller passes it to begin or onDone later.
func newPending(then func(packets.ReasonCode)) *pending {
	a := &pending{callback: then}
	a.left.Store(1)
	return a
}

// setUp prepares an acceptance that is a field of c.
func (a *pending) setUp(c completer) {
	a.left.Store(1)
	a.completer = c
}

// onDone makes a call then when it is complete, in place of its completer. The caller still has
// the first count.
func (a *pending) onDone(then func(packets.ReasonCode)) { a.callback = then }

// receiver returns the completer that gets the result, or nil if a function gets it.
func (a *pending) receiver() completer {
	if a.callback != nil {
		return nil
	}
	return a.completer
}

// deliver passes on the result, after giveBack has returned true.
func (a *pending) deliver() {
	if a.callback != nil {
		a.callback(a.result())
		return
	}
	a.completer.complete(a.result())
}

// then gives back the count of the router. then is called as soon as the count is 0.
func (a *pending) then(then func(packets.ReasonCode)) {
	a.callback = then
	a.finish(packets.Success)
}

// add adds one to the count.
func (a *pending) add() { a.left.Add(1) }

// finish gives back one. code is Success or the reason code of a failure.
func (a *pending) finish(code packets.ReasonCode) {
	if a.decrement(code) {
		a.deliver()
	}
}

// decrement gives back one, and reports whether it was the last. The caller then completes a.
func (a *pending) decrement(code packets.ReasonCode) bool {
	a.fail(code)
	return a.left.Add(-1) == 0
}

// fail records a failure, if code is one, without changing the count.
func (a *pending) fail(code packets.ReasonCode) {
	if code.IsError() {
		a.code.CompareAndSwap(0, uint32(code))
	}
}

// include makes a wait for part, and begins part. A failure that is known already counts at once.
func (a *pending) include(part *pending) {
	a.fail(part.result())
	a.add()
	part.then(a.finish)
}

func (a *pending) result() packets.ReasonCode { return packets.ReasonCode(a.code.Load()) }

// await lets await add to a new acceptance, and waits until that is complete.
func await(ctx context.Context, await func(*pending)) error {
	done := make(chan packets.ReasonCode, 1)
	a := newPending(func(c packets.ReasonCode) { done <- c })
	await(a)
	a.finish(packets.Success)
	select {
	case c := <-done:
		if c.IsError() {
			return &Error{ReasonCode: c, Reason: "the broker could not store the change; try again"}
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
