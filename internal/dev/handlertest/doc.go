// Package handlertest has the benchmarks of shoal.WithSubscription. Each node is a process with
// Shoal inside, or with nats-server for a comparison. The devices are in the process of the test.
// It runs on Linux.
package handlertest
