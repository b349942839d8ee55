package engine

import (
	"sync/atomic"
	"time"
)

// A hook may block, and must then not hold back the earlier messages of its batch. A flush before
// each call would cost a system call for each message. So a timer flushes the batch if the reader
// is in a hook, and otherwise tells the reader to flush before its next call.

// hookFlushDelay is how long hooks can hold a message back.
const hookFlushDelay = time.Millisecond

// The values of hookFlush.state.
const (
	outsideHook int32 = iota
	insideHook
	flushIsDue
)

// hookFlush is the timer of a Batch. Its function uses only state and fired.
type hookFlush struct {
	timer *time.Timer
	isSet bool
	state atomic.Int32
	fired chan struct{} // gets an element when the timer's function is done
}

// enterHook is called before a hook. The caller must not use the batch until leaveHook or Release.
func (batch *Batch) enterHook() {
	f := &batch.hookFlush
	if !f.isSet {
		if batch.isFlushed() {
			return
		}
		f.isSet = true
		f.state.Store(insideHook)
		if f.timer == nil {
			f.fired = make(chan struct{}, 1)
			f.timer = time.AfterFunc(hookFlushDelay, batch.flushDuringHook)
		} else {
			f.timer.Reset(hookFlushDelay)
		}
	} else if f.state.Swap(insideHook) == flushIsDue {
		f.stop()
		batch.Flush()
	}
}

// leaveHook takes the batch back from the timer.
func (batch *Batch) leaveHook() {
	if f := &batch.hookFlush; f.isSet && f.state.Swap(outsideHook) == flushIsDue {
		f.stop()
	}
}

func (batch *Batch) flushDuringHook() {
	f := &batch.hookFlush
	if f.state.Swap(flushIsDue) == insideHook {
		batch.Flush()
	}
	f.fired <- struct{}{}
}

// stop returns when the timer's function is done, or will not run.
func (f *hookFlush) stop() {
	if f.isSet && !f.timer.Stop() {
		<-f.fired
	}
	f.isSet = false
}

func (batch *Batch) isFlushed() bool {
	return len(batch.dirty)+len(batch.peers)+len(batch.run.ready) == 0 && batch.run.wait == nil &&
		batch.delivered == 0
}
