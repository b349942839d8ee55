package engine

import (
	"context"

	"github.com/shoalmq/shoal/internal/base/ack"
	"github.com/shoalmq/shoal/internal/state/fsm"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/internal/store/kv"
	"github.com/shoalmq/shoal/internal/store/sessionkv"
	"github.com/shoalmq/shoal/packets"
)

// Store stores the sessions that outlive their connections. A broker has exactly one. In a cluster
// the first node decides which, and nodes with another one are refused. Sessions are in one of
// these places:
//
//   - The Storage of a broker without a cluster (localStore). A node of a cluster cannot use it.
//   - The replicated log, which all nodes of the cluster have.
//   - A store that all nodes share. The replicated log then records only that a
//     session exists.
//
// Changes are recorded under the session's lock, in order, and without waiting. A caller that
// must know that its change is stored waits for everything that was recorded before.
type Store interface {
	sessionSteps

	// Meta records that the Session Expiry Interval has changed, or that the client has connected
	// or disconnected
	Meta(s *Session)
	Replace(s *Session) // stores the complete session in place of what was stored of it
	Forget(s *Session)
	Subscribed(s *Session, sub *Subscription)
	Unsubscribed(s *Session, filter string)
	Enqueued(s *Session, e *core.Entry)
	Sent(s *Session, e *core.Entry)
	PubRecReceived(s *Session, e *core.Entry)
	EntryEnded(s *Session, e *core.Entry)
	Received(s *Session, packetID uint16)
	Completed(s *Session, packetID uint16)

	// Await makes a wait until everything recorded so far has the durability d.
	Await(a *ack.Pending, d ack.Durability)
	// AwaitDespiteFailure is Await, except that a does not fail while the store does: it waits as
	// long as necessary.
	AwaitDespiteFailure(a *ack.Pending, d ack.Durability)
	// Enqueue finishes one count of a, always on another goroutine, when Await would end.
	Enqueue(a *ack.Pending, d ack.Durability)
	// Throttle returns when there is space for more changes, or when ctx ends.
	Throttle(ctx context.Context)
	// Reserve is Throttle for messages that do not come from a connection. It reserves space until
	// Unreserve. Its error is that of ctx.
	Reserve(ctx context.Context, bytes int) error
	Unreserve(bytes int)

	// AwaitTaker makes a message that is redelivered within a shared group wait until the member
	// that has taken it is stored, even while the store fails.
	AwaitTaker(r *Routed)
	// KVWriter returns the writer that writes to a Storage, or nil if there is no Storage.
	KVWriter() *kv.Writer
}

// ShardedStore is a Store whose sessions may be on several shards; see kv.SharedWriter.
type ShardedStore interface {
	// Of returns a Store that waits only for the changes of some Spaces. Its KVWriter is that of
	// the first.
	Of(spaces []string) Store
}

// journal is the broker's Store. Code that handles sessions does not know which one it is.
//
// Its users limit how much accumulates in it. Connections are not read while more than
// MaxPendingBytes bytes wait (Throttle), and the application reserves space for the messages that
// it publishes (Reserve).
type journal struct{ Store }

// IsSharded reports whether the sessions are in a store with shards.
func (b *Broker) IsSharded() bool { return b.cluster != nil && b.cluster.sharedWriter.IsSharded() }

// journalOf returns the journal for what concerns one session. It neither waits for other shards
// nor fails with them.
func (b *Broker) journalOf(clientID string) *journal {
	if !b.IsSharded() {
		return b.journal
	}
	return b.journalOfSpaces(sessionkv.Space(clientID))
}

// journalOfSpaces is journalOf for some Spaces, or for all if there are none.
func (b *Broker) journalOfSpaces(spaces ...string) *journal {
	if !b.IsSharded() || len(spaces) == 0 {
		return b.journal
	}
	return &journal{b.journal.Store.(ShardedStore).Of(spaces)}
}

// KVWriter returns the writer with which the journal writes to a store, nil if there is no store.
// Among several shards, it is one with the worst health.
func (j *journal) KVWriter() *kv.Writer {
	if j == nil {
		return nil
	}
	return j.Store.KVWriter()
}

// later calls fn when everything recorded so far has the durability d, or has failed. It treats
// DurabilityMemory as DurabilityQuorum. fn is never called before later returns, so the caller
// may hold a lock that fn takes.
func (j *journal) later(fn func(packets.ReasonCode), d ack.Durability) {
	j.Enqueue(ack.NewPending(fn), d)
}

// flush returns when everything recorded so far has the durability d. j may be nil.
func (j *journal) flush(ctx context.Context, d ack.Durability) error {
	if j == nil {
		return nil
	}
	return ack.Await(ctx, func(a *ack.Pending) { j.Await(a, d) })
}

// sessionSteps is the part of a Store that decides what must be stored before the protocol
// may continue. The stores differ in what they know after a crash, so each needs other steps.
type sessionSteps interface {
	// Created prepares a new session, before anything else refers to it.
	Created(s *Session)

	// A CONNECT calls the next four in this order. Its caller has the claim on the ClientID.

	// StoreNew stores a new persistent session. An error refuses the CONNECT.
	StoreNew(ctx context.Context, s *Session, epoch uint64, expiry uint32, present bool) error
	// StoreConnected stores that the client is connected, with this Session Expiry Interval, and
	// to whom the session belongs.
	StoreConnected(ctx context.Context, s *Session, expiry uint32, by fsm.Creator)
	// StoreWill stores the will of the client.
	StoreWill(ctx context.Context, s *Session, w *Will, d ack.Durability)
	// Attached precedes the first message to the client. The caller holds s.mu.
	Attached(s *Session)

	// FirstShare precedes the first write of a session that is stored only because it has joined
	// a shared group. The caller holds s.mu.
	FirstShare(s *Session)
	// HasSequences reports whether the messages of a connection form publish sequences; see
	// session/sequence.go.
	HasSequences() bool
	// RefusesEntry reports whether s refuses the routed message because the store fails, or has
	// failed for an earlier message. The caller holds s.mu.
	RefusesEntry(s *Session, batch *Batch, e *core.Entry) bool
	// BeginExchange precedes the routing of a QoS 2 message from the client of s. If it returns
	// true, the store writes all changes up to EndExchange in one commit.
	BeginExchange(s *Session) bool
	EndExchange()
	// AcksWhenStored reports whether the store takes care of the answer to a QoS 2 message that it
	// could not store. The caller holds s.mu.
	AcksWhenStored(s *Session, slot AckSlot) bool
	// ReleasedAgain handles a PUBREL whose packet identifier a persistent session does not have.
	// The caller holds s.mu.
	ReleasedAgain(s *Session, packetID uint16)
	// AwaitForgotten returns when a crash can no longer bring back a session that has ended.
	AwaitForgotten(ctx context.Context)

	// Drop discards the changes of a session that are not stored yet, because another node has the
	// session now. The caller holds s.mu.
	Drop(s *Session)
	// Restored stores that the failover of a session is complete. For rewrite, see PhaseData. The
	// caller holds s.mu.
	Restored(s *Session, rewrite bool)
	// Positioned stores Session.LastBroadcast, in one commit with the entries that the session has
	// just taken. The caller holds s.mu.
	Positioned(s *Session)
	// PagedChanged follows each move of entries out of memory or back. The caller holds s.mu.
	PagedChanged(s *Session)
}

// steps returns the steps of the store. j may be nil.
func (j *journal) steps() sessionSteps {
	if j == nil {
		return NoStoreSteps{}
	}
	return j.Store
}

// NoStoreSteps does nothing. A store embeds it, and implements the steps that it needs.
type NoStoreSteps struct{}

// Created does nothing.
func (NoStoreSteps) Created(*Session) {}

// StoreNew does nothing.
func (NoStoreSteps) StoreNew(context.Context, *Session, uint64, uint32, bool) error { return nil }

// StoreConnected does nothing.
func (NoStoreSteps) StoreConnected(context.Context, *Session, uint32, fsm.Creator) {}

// StoreWill does nothing.
func (NoStoreSteps) StoreWill(context.Context, *Session, *Will, ack.Durability) {}

// Attached does nothing.
func (NoStoreSteps) Attached(*Session) {}

// FirstShare does nothing.
func (NoStoreSteps) FirstShare(*Session) {}

// HasSequences returns false.
func (NoStoreSteps) HasSequences() bool { return false }

// RefusesEntry returns false.
func (NoStoreSteps) RefusesEntry(*Session, *Batch, *core.Entry) bool { return false }

// BeginExchange returns false.
func (NoStoreSteps) BeginExchange(*Session) bool { return false }

// EndExchange does nothing.
func (NoStoreSteps) EndExchange() {}

// AcksWhenStored returns false.
func (NoStoreSteps) AcksWhenStored(*Session, AckSlot) bool { return false }

// ReleasedAgain does nothing.
func (NoStoreSteps) ReleasedAgain(*Session, uint16) {}

// AwaitForgotten returns at once.
func (NoStoreSteps) AwaitForgotten(context.Context) {}

// Drop does nothing.
func (NoStoreSteps) Drop(*Session) {}

// Restored does nothing.
func (NoStoreSteps) Restored(*Session, bool) {}

// Positioned does nothing.
func (NoStoreSteps) Positioned(*Session) {}

// PagedChanged does nothing.
func (NoStoreSteps) PagedChanged(*Session) {}
