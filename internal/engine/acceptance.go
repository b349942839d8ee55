package engine

import (
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// acceptance counts what must happen before a publisher gets its acknowledgement: other nodes
// accept the message, the journal stores it, the replicated log has it. The count begins with 1,
// for the router. The router gives that back last, so that the acceptance cannot complete early.
type acceptance struct {
	left atomic.Int32
	code atomic.Uint32 // the first reason code of failure, 0 for none
	// then is called once, by the last call of finish. If it is nil, answer is completed instead.
	then   func(packets.ReasonCode)
	answer publisherAnswer
	// delay is how long to delay the acknowledgement of a batch from another node.
	delay time.Duration
}

// publisherAnswer is the acknowledgement to the publisher that waits for an acceptance. It is a
// part of the acceptance, so that most messages need no further memory for it.
type publisherAnswer struct {
	s       *session
	slot    ackSlot
	pending pendingAnswer
}

func newAcceptance() *acceptance {
	a := new(acceptance)
	a.left.Store(1)
	return a
}

// begin gives back the count of the router. then is called as soon as the count is 0.
func (a *acceptance) begin(then func(packets.ReasonCode)) {
	a.then = then
	a.finish(packets.Success)
}

// add adds one to the count.
func (a *acceptance) add() { a.left.Add(1) }

// finish gives back one. code is Success or the reason code of a failure.
func (a *acceptance) finish(code packets.ReasonCode) {
	if !a.giveBack(code) {
		return
	}
	if a.then != nil {
		a.then(a.result())
		return
	}
	a.answer.s.resolve(a.answer.slot, a.result())
}

// giveBack gives back one, and reports whether it was the last. The caller then completes a.
func (a *acceptance) giveBack(code packets.ReasonCode) bool {
	a.fail(code)
	return a.left.Add(-1) == 0
}

// fail records a failure, if code is one, without changing the count.
func (a *acceptance) fail(code packets.ReasonCode) {
	if code.IsError() {
		a.code.CompareAndSwap(0, uint32(code))
	}
}

// include makes a wait for part, and begins part. A failure that is known already counts at once.
func (a *acceptance) include(part *acceptance) {
	a.fail(part.result())
	a.add()
	part.begin(a.finish)
}

func (a *acceptance) result() packets.ReasonCode { return packets.ReasonCode(a.code.Load()) }

// finishBatch calls finish for all acceptances in their order. A batch has many consecutive
// messages of one publisher, whose session is locked once for all of them. finishBatch changes
// list.
func finishBatch(list []*acceptance, code packets.ReasonCode) {
	var run []*acceptance // complete, all of one session; it uses the memory of list
	end := func() {
		if len(run) > 0 {
			run[0].answer.s.resolveAll(run)
			run = nil
		}
	}
	for i, a := range list {
		switch {
		case !a.giveBack(code):
		case a.then != nil:
			end()
			a.then(a.result())
		default:
			if len(run) > 0 && run[0].answer.s != a.answer.s {
				end()
			}
			if run == nil {
				run = list[i:i]
			}
			run = append(run, a)
		}
	}
	end()
}
