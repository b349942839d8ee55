// Command pauses writes an overlay for the go command, with which the broker's goroutines are
// suspended at random. `make chaos-pauses` uses it.
//
// In virtual time, a goroutine runs from one wait to the next in no time. So a race that needs a
// goroutine to be suspended between two statements hardly ever happens, although it does on a busy
// machine. The overlay adds a pause point to the broker's packages at the start of each function,
// before each lock and after each unlock. Each seed chooses some of the points, and lets goroutines
// sleep there. The line numbers stay the same. The choice does not depend on the seed.
//
// A goroutine may sleep while it holds a mutex. Package testing/synctest does not advance the time
// while another goroutine waits for that mutex, so the overlay also changes this rule in Go's
// runtime.
//
// Usage, in the root of the module:
//
//	go run ./cluster/clustertest/nemesis/internal/pauses DIR
//	go test -tags integration -vet=off -overlay DIR/overlay.json ./cluster/clustertest/nemesis
//
// If the environment of the test names a file in CHAOS_PAUSES, the pauses of the last seed are
// written there: the time in seconds, the duration, and the point.
package main
