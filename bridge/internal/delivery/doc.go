// Package delivery sends the messages of a bridge to another system in batches, and decides what a
// failure means.
//
// No answer proves whether a message or the system is at fault, so the bridge only says which is
// likely (see [Kind]), and a wrong guess costs little:
//
//   - A batch that is refused is split until the refused message is alone. That one becomes a dead
//     letter at once, so that those behind it pass. The broker sends it again by itself until it is
//     refused although others are accepted; see shoal.RetryInDoubt.
//   - A batch that fails is repeated for a while, which keeps the order. Then it is split too, but
//     its messages are held. They count as refused only if they fail although another message is
//     accepted. Until then the system is down, and nothing is dropped (held.go).
//   - A batch that takes too long is sent again in smaller ones.
//   - While the system is unavailable, the batch is repeated without a limit.
//
// The system gets nothing but the messages of the bridge's subscription.
//
// The bridges to Kafka and MQTT have many messages in flight, and so loops of their own. They share
// [Kind], [Backoff] and [Problems].
package delivery
