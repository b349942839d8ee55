package engine

import (
	"context"

	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// sessionStore stores the sessions that outlive their connections. A broker has exactly one:
//
//   - localStore uses the Storage of a broker without a cluster.
//   - replication uses the replicated log, which all nodes of the cluster have.
//   - sharedStore uses a store that all nodes share, and records in the replicated log that a
//     session exists.
//
// Changes are recorded under the session's lock, in order, and without waiting. A caller that
// must know that its change is stored waits for everything that was recorded before.
type sessionStore interface {
	sessionSteps

	// the Session Expiry Interval has changed, or the client has connected or disconnected
	meta(s *session)
	replace(s *session) // stores the complete session in place of what was stored of it
	forget(s *session)
	subscribed(s *session, sub *subscription)
	unsubscribed(s *session, filter string)
	enqueued(s *session, e *core.Entry)
	sent(s *session, e *core.Entry)
	pubRecReceived(s *session, e *core.Entry)
	entryEnded(s *session, e *core.Entry)
	received(s *session, packetID uint16)
	completed(s *session, packetID uint16)

	// await makes a wait until everything recorded so far has the durability d.
	await(a *pending, d Durability)
	// awaitDespiteFailure is await, except that a does not fail while the store does: it waits as long
	// as necessary.
	awaitDespiteFailure(a *pending, d Durability)
	// enqueue gives back one count of a, always on another goroutine, when await would end.
	enqueue(a *pending, d Durability)
	// throttle returns when there is room for more changes, or when ctx ends.
	throttle(ctx context.Context)
	// reserve is admit for messages that do not come from a connection. It reserves room until
	// giveBack. Its error is that of ctx.
	reserve(ctx context.Context, bytes int) error
	unreserve(bytes int)

	// awaitTaker makes a message that is handed on within a shared group wait until the member
	// that has taken it is stored, also while the store fails.
	awaitTaker(r *routed)
	// kvWriter returns the log that writes to a Storage, or nil if there is no Storage.
	kvWriter() *writer
}

// journal is the broker's sessionStore. Code that handles sessions does not know which one it is.
//
// Its users limit how much gathers in it. Connections are not read while more than maxPendingBytes
// bytes wait (admit), and the program reserves room for the messages that it publishes (enter).
type journal struct{ sessionStore }

// later calls fn when everything recorded so far has the durability d, or has failed. It treats
// DurabilityMemory as DurabilityQuorum. fn is never called before later returns, so the caller
// may hold a lock that fn takes.
func (j *journal) later(fn func(packets.ReasonCode), d Durability) {
	j.enqueue(newPending(fn), d)
}

// flush returns when everything recorded so far has the durability d.
func (j *journal) flush(ctx context.Context, d Durability) error {
	return await(ctx, func(a *pending) { j.await(a, d) })
}

// sessionSteps is the part of a sessionStore that decides what must be stored before the protocol
// may continue. The stores differ in what they know after a crash, so each needs other steps.
type sessionSteps interface {
	// created prepares a new session, before anything else refers to it.
	created(s *session)

	// A CONNECT calls the next four in this order. Its caller has the claim on the ClientID.

	// storeNew stores a new persistent session. An error refuses the CONNECT.
	storeNew(ctx context.Context, s *session, epoch uint64, expiry uint32, present bool) error
	// storeConnected stores that the client is connected.
	storeConnected(ctx context.Context, s *session)
	// storeWill stores the will of the client. expiry is its Session Expiry Interval.
	storeWill(ctx context.Context, s *session, expiry uint32, w *will, d Durability)
	// attached precedes the first message to the client. The caller holds s.mu.
	attached(s *session)

	// firstShare precedes the first write of a session that is stored only because it has joined
	// a shared group. The caller holds s.mu.
	firstShare(s *session)
	// hasSequences reports whether the messages of a connection belong to series; see package series.
	hasSequences() bool
	// refusesEntry reports whether s refuses the message in sc.r because the store fails, or has
	// failed for an earlier message. The caller holds s.mu.
	refusesEntry(s *session, sc *batch, e *core.Entry) bool
	// beginExchange precedes the routing of a QoS 2 message from the client of s. If it returns
	// true, the store writes all changes up to endExchange in one commit.
	beginExchange(s *session) bool
	endExchange()
	// acksWhenStored reports whether the store takes care of the answer to a QoS 2 message that it
	// could not store. The caller holds s.mu.
	acksWhenStored(s *session, slot ackSlot) bool
	// releasedAgain handles a PUBREL whose packet identifier a persistent session does not have.
	// The caller holds s.mu.
	releasedAgain(s *session, packetID uint16)
	// awaitForgotten returns when a crash can no longer bring back a session that has ended.
	awaitForgotten(ctx context.Context)

	// drop discards the changes of a session that are not stored yet, because another node has the
	// session now. The caller holds s.mu.
	drop(s *session)
	// restored stores that the adoption of a session has ended. For rewrite, see phaseData. The caller
	// holds s.mu.
	restored(s *session, rewrite bool)
}

// steps returns the steps of the store. j may be nil.
func (j *journal) steps() sessionSteps {
	if j == nil {
		return noSteps{}
	}
	return j.sessionStore
}

// noSteps does nothing. A store embeds it, and implements the steps that it needs.
type noSteps struct{}

func (noSteps) created(*session) {}

func (noSteps) storeNew(context.Context, *session, uint64, uint32, bool) error { return nil }

func (noSteps) storeConnected(context.Context, *session) {}

func (noSteps) storeWill(context.Context, *session, uint32, *will, Durability) {}

func (noSteps) attached(*session) {}

func (noSteps) firstShare(*session) {}

func (noSteps) hasSequences() bool { return false }

func (noSteps) refusesEntry(*session, *batch, *core.Entry) bool { return false }

func (noSteps) beginExchange(*session) bool { return false }

func (noSteps) endExchange() {}

func (noSteps) acksWhenStored(*session, ackSlot) bool { return false }

func (noSteps) releasedAgain(*session, uint16) {}

func (noSteps) awaitForgotten(context.Context) {}

func (noSteps) drop(*session) {}

func (noSteps) restored(*session, bool) {}
