package ack

import (
	"context"
	"sync/atomic"

	"github.com/shoalmq/shoal/internal/errs"
	"github.com/shoalmq/shoal/packets"
)

// Pending counts what must happen before a publisher gets its acknowledgement: other nodes
// accept the message, the journal stores it, the replicated log has it. The count begins with 1,
// for the router. The router gives that back last, so that the acceptance cannot complete early.
type Pending struct {
	left atomic.Int32
	code atomic.Uint32 // the first reason code of failure, 0 for none
	// The last call of finish calls then, or completer if then is nil.
	callback  func(packets.ReasonCode)
	completer Completer
}

// Completer receives the result of an acceptance. A struct that has the acceptance as a field and
// is its completer needs one allocation, where a function would need a second one.
type Completer interface {
	Complete(code packets.ReasonCode)
}

// NewPending returns an acceptance that calls then when it is complete. then may be nil if the
// caller passes it to begin or OnDone later.
func NewPending(then func(packets.ReasonCode)) *Pending {
	a := &Pending{callback: then}
	a.left.Store(1)
	return a
}

// SetUp prepares an acceptance that is a field of c.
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

// Deliver passes on the result, after giveBack has returned true.
func (a *Pending) Deliver() {
	if a.callback != nil {
		a.callback(a.Result())
		return
	}
	a.completer.Complete(a.Result())
}

// Then gives back the count of the router. then is called as soon as the count is 0.
func (a *Pending) Then(then func(packets.ReasonCode)) {
	a.callback = then
	a.Finish(packets.Success)
}

// Add adds one to the count.
func (a *Pending) Add() { a.left.Add(1) }

// Finish gives back one. code is Success or the reason code of a failure.
func (a *Pending) Finish(code packets.ReasonCode) {
	if a.Decrement(code) {
		a.Deliver()
	}
}

// Decrement gives back one, and reports whether it was the last. The caller then completes a.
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

// Include makes a wait for part, and begins part. A failure that is known already counts at once.
func (a *Pending) Include(part *Pending) {
	a.Fail(part.Result())
	a.Add()
	part.Then(a.Finish)
}

func (a *Pending) Result() packets.ReasonCode { return packets.ReasonCode(a.code.Load()) }

// Await lets await add to a new acceptance, and waits until that is complete.
func Await(ctx context.Context, await func(*Pending)) error {
	done := make(chan packets.ReasonCode, 1)
	a := NewPending(func(c packets.ReasonCode) { done <- c })
	await(a)
	a.Finish(packets.Success)
	select {
	case c := <-done:
		if c.IsError() {
			return &errs.Error{ReasonCode: c, Reason: "the broker could not store the change; try again"}
		}
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
