package ack

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/base/errs"
	"github.com/shoalmq/shoal/packets"
)

// Pending is an acknowledgement that is not sent yet. It counts what must happen first: other nodes
// accept the message, the store has it, the replicated log has it. The count starts with 1, for the
// router. The router finishes that last, so that the Pending cannot complete early.
type Pending struct {
	left atomic.Int32
	code atomic.Uint32 // the first reason code of failure, 0 for none
	// The last call of Finish calls callback, or completer if callback is nil.
	callback  func(packets.ReasonCode)
	completer Completer
	linger    time.Duration // see SetLinger
}

// Completer receives the result of a Pending. A struct that has the Pending as a field and
// is its completer needs one allocation, where a function would need a second one.
type Completer interface {
	Complete(code packets.ReasonCode)
}

// NewPending returns a Pending that calls then when it is complete. then may be nil if the
// caller passes it to Then or OnDone later.
func NewPending(then func(packets.ReasonCode)) *Pending {
	a := &Pending{callback: then}
	a.left.Store(1)
	return a
}

// SetUp prepares a Pending that is a field of c.
func (a *Pending) SetUp(c Completer) {
	a.left.Store(1)
	a.completer = c
}

// OnDone makes a call then when it is complete, in place of its completer. The caller still has
// the first count.
func (a *Pending) OnDone(then func(packets.ReasonCode)) { a.callback = then }

// Receiver returns the completer that gets the result, or nil if a function gets it.
func (a *Pending) Receiver() Completer {
	if a.callback != nil {
		return nil
	}
	return a.completer
}

// Deliver reports the result, after Decrement has returned true.
func (a *Pending) Deliver() {
	if a.callback != nil {
		a.callback(a.Result())
		return
	}
	a.completer.Complete(a.Result())
}

// Then finishes the count of the router. then is called as soon as the count is 0.
func (a *Pending) Then(then func(packets.ReasonCode)) {
	a.callback = then
	a.Finish(packets.Success)
}

// Add adds one to the count.
func (a *Pending) Add() { a.left.Add(1) }

// Finish subtracts one from the count. code is Success or the reason code of a failure.
func (a *Pending) Finish(code packets.ReasonCode) {
	if a.Decrement(code) {
		a.Deliver()
	}
}

// Decrement is Finish, but only reports whether the count is 0 now. The caller then calls Deliver.
func (a *Pending) Decrement(code packets.ReasonCode) bool {
	a.Fail(code)
	return a.left.Add(-1) == 0
}

// Fail records a failure, if code is one, without changing the count.
func (a *Pending) Fail(code packets.ReasonCode) {
	if code.IsError() {
		a.code.CompareAndSwap(0, uint32(code))
	}
}

// Include makes a wait for part, and finishes the first count of part. A failure that is known
// already counts at once.
func (a *Pending) Include(part *Pending) {
	a.Fail(part.Result())
	a.Add()
	part.Then(a.Finish)
}

// Result returns the reason code of the first failure so far, or Success.
func (a *Pending) Result() packets.ReasonCode { return packets.ReasonCode(a.code.Load()) }

// Await lets await add to a new Pending, and waits until that is complete.
func Await(ctx context.Context, await func(*Pending)) error {
	done := make(chan packets.ReasonCode, 1)
	a := NewPending(func(c packets.ReasonCode) { done <- c })
	await(a)
	a.Finish(packets.Success)
	select {
	case c := <-done:
		if c.IsError() {
			return &errs.Error{ReasonCode: c, Reason: "the broker could not store the change; " +
				"try again"}
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
