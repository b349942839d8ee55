// Package streams lets a client that comes late read what it has missed. A stream is a named,
// ordered history of the messages that match its filters, up to an age and a size. Publishers need
// no change.
//
//	history, err := streams.New(streams.Config{Streams: []streams.Stream{
//		{Name: "readings", Filters: []string{"devices/#"}, MaxAge: 48 * time.Hour},
//	}})
//	b, err := shoal.New(shoal.WithHook(history), shoal.WithStorage(disk.Open("data")), …)
//	err = b.Start(ctx)
//
//	for m, err := range history.Read(ctx, "readings", streams.Query{Filter: "devices/7/#", Last: 100}) {
//		…
//	}
//
// An MQTT client subscribes to $stream/readings/$last=100/devices/7/# instead. It gets those
// messages with their own topics, and then each new one.
//
// A PUBACK means that the stream has the message, as safely as a persistent session would. Each
// message has a position. Positions only grow, may skip numbers, and are the same on all nodes.
// Each tenant has a history of its own in each stream, with its own positions and limits.
//
// A single broker without a store keeps its streams only in memory.
//
// Give all nodes the same streams. A cluster needs format level 8. The page docs/streams.md has the
// rest: how a client says where to start, its rights, and what happens at the limits.
package streams
