// Package streams keeps message history, so that a client that connects late can replay what it has
// missed. A stream is a named, ordered history of the messages that match its filters, up to an age
// and a size. Publishers need no change.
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
// A single broker needs a store for streams, or shoal.WithMemoryOnly. In memory all streams
// together use no more than an eighth of shoal.WithMemoryLimit.
//
// Give all nodes the same streams. The page docs/streams.md says how a client
// chooses its start, and which permissions it needs.
//
// # MQTT clients
//
// An MQTT 5 client can give its starting point in the User Property stream-offset of the SUBSCRIBE,
// instead of in the filter: as last=100, earliest, latest, or a Unix time in microseconds. If the
// offset differs from the previous one, the replay starts over. Each message ends with the User
// Properties stream-position, stream-time, and ts, which is that time in microseconds.
//
// The ACL is checked for $stream/NAME/… without the starting point. Without that permission, a
// subscription is refused, and an existing one waits. Other messages for the client go first. A
// subscription that an operator makes starts at the client's next connection.
//
// A reader has about a megabyte in memory, and its queue holds only the messages in flight. When
// [Config].MaxReaders is reached, a subscription is refused with Quota exceeded, and a session that
// resumes waits. But if another tenant or user has at least two more readers, its newest reader is
// disconnected instead.
//
// # Gaps
//
// If a reader has missed messages, it gets a notice on $stream/NAME/$gap with the first missing
// position, as in {"stream":"readings","position":1767605400500731}, and shoal_stream_gaps_total
// counts it. The missed messages need not have matched the reader's filter. With $topic=full, the
// topic of the notice is the filter with $gap for each wildcard. If the filter has no wildcard, it
// is the usual topic, which a client with a router does not see.
//
// A reader that starts with the oldest message is not told if that is removed in its first second.
// If Redis and the stream's node fail together, nobody may notice the loss of the last second.
//
// # Limits and positions
//
// No reader gets a message that is older than MaxAge, or that has expired. MaxBytes is applied ten
// times a second. An expired message counts until it is the oldest. A message that is larger than
// MaxBytes pushes out all others, and is then removed itself. If removing falls behind by an
// eighth, and by at least 32 MiB, publishers are refused, and the status reports a problem.
//
// Positions jump ahead with the clock, so none is reused after a stream was lost or deleted.
// Position 1 always means the start. A reader gets a message only when it is stored, which can take
// 15 ms longer than for a subscriber.
//
// A tenant's history starts with its first connection or message after the stream was declared.
// Each history is a session whose name starts with "$shoal/stream/". The status warns while the
// nodes have different streams.
package streams
