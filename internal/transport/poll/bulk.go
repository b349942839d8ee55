package poll

import "runtime"

// bulkFrom is the size in bytes from which a write needs a slot.
const bulkFrom = 64 << 10

var bulkSlots = make(chan struct{}, max(1, runtime.GOMAXPROCS(0)-1))

// WriteInBulk calls tryWrite, which must not block, for a goroutine that has nothing else to do. If
// b is large, it first waits until fewer such calls run than there are processors.
//
// A large message for hundreds of clients has a goroutine for each. If all of them were ready to
// run, the workers and all small messages would wait behind them in the scheduler's queue.
func WriteInBulk(b []byte, tryWrite func([]byte) (int, error)) (int, error) {
	if len(b) >= bulkFrom {
		bulkSlots <- struct{}{}
		defer func() { <-bulkSlots }()
	}
	return tryWrite(b)
}
