// Package retain keeps the last retained message of each topic, in memory. It owns these messages,
// their expiry and their share of the quotas, and reports each change to a writer that its user
// sets. Sending them to a new subscription is the job of package engine, which asks Replays for
// their order, and a Dedup whether the subscriber has one already.
//
// There may be millions of messages, so each one is only a record in a chunks.Map (record.go).
// Whoever asks for a message gets it decoded. Its number, Message.Retained, tells it from other
// messages of its topic; its address does not.
package retain
