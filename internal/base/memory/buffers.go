package memory

import (
	"math"
	"sync"
)

// Stores, links and password hashes know no broker, and several brokers may share them. So their
// sizes follow the memory limit of the Go runtime, which the server sets.

const (
	// bufferShare is the limit divided by the largest buffer.
	bufferShare = 16
	leastBuffer = 1 << 20
	// workShare is the limit divided by what all callers of Acquire get together.
	workShare = 6
)

// Buffer returns the usual size of a buffer in bytes, or less if the process has little memory.
func Buffer(usual int) int {
	return int(min(int64(usual), max(runtimeLimit()/bufferShare, leastBuffer)))
}

// work counts the bytes of Acquire.
var work = struct {
	turn     sync.Mutex // held by the first waiter, so that later ones cannot pass it
	released *sync.Cond // its lock guards bytes
	bytes    int64
}{released: sync.NewCond(new(sync.Mutex))}

// Acquire waits until a short computation may allocate some bytes. One computation may always run,
// however large it is.
func Acquire(bytes int64) (release func()) {
	most := runtimeLimit() / workShare
	work.turn.Lock()
	defer work.turn.Unlock()
	work.released.L.Lock()
	defer work.released.L.Unlock()
	for work.bytes > 0 && work.bytes+bytes > most {
		work.released.Wait()
	}
	work.bytes += bytes
	return func() {
		work.released.L.Lock()
		defer work.released.L.Unlock()
		work.bytes -= bytes
		work.released.Signal()
	}
}

// runtimeLimit returns the value of GOMEMLIMIT or debug.SetMemoryLimit.
func runtimeLimit() int64 { return int64(min(Metric("/gc/gomemlimit:bytes"), math.MaxInt64)) }
