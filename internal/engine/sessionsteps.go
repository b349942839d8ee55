package engine

import (
	"context"

	core "github.com/shoalmq/shoal/internal/session"
)

// sessionSteps is the part of a sessionStore that decides what must be stored before the protocol
// may continue. The stores differ in what they know after a crash, so each needs other steps.
type sessionSteps interface {
	// created prepares a new session, before anything else refers to it.
	created(s *session)

	// A CONNECT calls the next four in this order. Its caller has the claim on the ClientID.

	// keepFirst stores a new persistent session. An error refuses the CONNECT.
	keepFirst(ctx context.Context, s *session, epoch uint64, expiry uint32, present bool) error
	// keepConnected stores that the client is connected.
	keepConnected(ctx context.Context, s *session)
	// keepWill stores the will of the client. expiry is its Session Expiry Interval.
	keepWill(ctx context.Context, s *session, expiry uint32, w *will, d Durability)
	// attached precedes the first message to the client. The caller holds s.mu.
	attached(s *session)

	// firstShare precedes the first write of a session that is stored only because it has joined
	// a shared group. The caller holds s.mu.
	firstShare(s *session)
	// hasSeries reports whether the messages of a connection belong to series; see package series.
	hasSeries() bool
	// refusesEntry reports whether s refuses the message in sc.r because the store fails, or has
	// failed for an earlier message. The caller holds s.mu.
	refusesEntry(s *session, sc *scratch, e *core.Entry) bool
	// beginExchange precedes the routing of a QoS 2 message from the client of s. If it returns
	// true, the store writes all changes up to endExchange in one commit.
	beginExchange(s *session) bool
	endExchange()
	// answersWhenKept reports whether the store takes care of the answer to a QoS 2 message that it
	// could not store. The caller holds s.mu.
	answersWhenKept(s *session, slot ackSlot) bool
	// releasedAgain handles a PUBREL whose packet identifier a persistent session does not have.
	// The caller holds s.mu.
	releasedAgain(s *session, packetID uint16)
	// awaitForgotten returns when a crash can no longer bring back a session that has ended.
	awaitForgotten(ctx context.Context)

	// drop discards the changes of a session that are not stored yet, because another node has the
	// session now. The caller holds s.mu.
	drop(s *session)
	// adopted stores that the adoption of a session has ended. For rewrite, see phaseData. The caller
	// holds s.mu.
	adopted(s *session, rewrite bool)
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

func (noSteps) keepFirst(context.Context, *session, uint64, uint32, bool) error { return nil }

func (noSteps) keepConnected(context.Context, *session) {}

func (noSteps) keepWill(context.Context, *session, uint32, *will, Durability) {}

func (noSteps) attached(*session) {}

func (noSteps) firstShare(*session) {}

func (noSteps) hasSeries() bool { return false }

func (noSteps) refusesEntry(*session, *scratch, *core.Entry) bool { return false }

func (noSteps) beginExchange(*session) bool { return false }

func (noSteps) endExchange() {}

func (noSteps) answersWhenKept(*session, ackSlot) bool { return false }

func (noSteps) releasedAgain(*session, uint16) {}

func (noSteps) awaitForgotten(context.Context) {}

func (noSteps) drop(*session) {}

func (noSteps) adopted(*session, bool) {}
