// Package memnet simulates a network in memory, for tests: hosts, with packets and streams
// between them, and the failures that networks have. It works with package testing/synctest,
// because it starts no goroutine, blocks only on channels, and takes the time from package
// time.
//
//	net := memnet.New(1)
//	a, b := net.Host("a"), net.Host("b")
//	l, _ := b.Listen(":1883")          // b has the address 10.0.0.2
//	c, _ := a.Dial(ctx, "b:1883")      // or "10.0.0.2:1883"
//	net.Partition([]string{"a"}, []string{"b"})
//	net.Heal()
//
// # Interrupted links
//
// On an interrupted link, packets are lost. Streams stall, like TCP connections: written data
// waits in a buffer of 256 KiB, after which Write blocks. If the link is repaired within
// [StreamTimeout], the streams continue without loss. Otherwise they are reset at both ends.
// Dial waits until the link is repaired or its context ends. It fails at once if nothing
// listens at the address.
//
// A link with losses ([Network.SetLinkLoss]) drops some packets, and slows down streams at
// irregular intervals. A link with a limited speed ([Network.SetSpeed]) delivers the data of all
// its streams one after another.
//
// # Killed hosts
//
// [Network.Kill] has the effect of SIGKILL on a process: the listeners and packet connections
// of the host are closed, its streams are reset at both ends, and the [Host] cannot be used any
// more. The next call of [Network.Host] returns a new host with the same name and address, for
// the restarted process. To simulate the loss of the whole machine, call [Network.Isolate]
// first.
package memnet
