package engine

import (
	"context"

	"github.com/shoalmq/shoal/internal/fsm"
	core "github.com/shoalmq/shoal/internal/session"
	"github.com/shoalmq/shoal/packets"
)

// sessionStore stores the sessions that outlive their connections. A broker has exactly one:
//
//   - ownStore uses the Storage of a broker without a cluster.
//   - replication uses the replicated log, which all nodes of the cluster have.
//   - commonStore uses a store that all nodes share, and records in the replicated log that a
//     session exists.
//
// Changes are recorded under the session's lock, in order, and without waiting. A caller that
// must know that its change is stored waits for everything that was recorded before.
type sessionStore interface {
	sessionSteps

	// the Session Expiry Interval has changed, or the client has connected or disconnected
	meta(s *session)
	whole(s *session) // stores the complete session in place of what was stored of it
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
	await(a *acceptance, d Durability)
	// awaitPatient is await, except that a does not fail while the store does: it waits as long
	// as necessary.
	awaitPatient(a *acceptance, d Durability)
	// enqueue gives back one count of a, always on another goroutine, when await would end.
	enqueue(a *acceptance, d Durability)
	// admit returns when there is room for more changes, or when ctx ends.
	admit(ctx context.Context)
	// enter is admit for messages that do not come from a connection. It reserves room until
	// giveBack. Its error is that of ctx.
	enter(ctx context.Context, bytes int) error
	giveBack(bytes int)

	// awaitTaker makes a message that is handed on within a shared group wait until the member
	// that has taken it is stored, also while the store fails.
	awaitTaker(r *routing)
	// storeLog returns the log that writes to a Storage, or nil if there is no Storage.
	storeLog() *storeLog
}

// homes is the part of a sessionStore that only a cluster has: it gives sessions another home.
// takeover.go and adoption.go have the steps, which are the same for both implementations:
// replicatedHomes (settle.go) and commonHomes (commonmove.go).
type homes interface {
	// handOver returns the answer to callFetch for a departing session, when the store has all of
	// it. For step, see session.handOver. stores reports whether the next home can write to the
	// shared store.
	handOver(ctx context.Context, s *session, step uint64, stores bool) ([]byte, error)
	// canWrite reports whether this node can write to a shared store at present.
	canWrite() bool

	// arrive prepares the move of a session that this node has just fetched from its home.
	arrive(ctx context.Context, s *session, home string) error
	// settle proposes this node as the home of a session. s is nil for a new session. If ctx ends
	// before the proposal is decided, the session stays here until then, because the log may still
	// accept it.
	settle(ctx context.Context, s *session, m fsm.Move) error

	// load completes in with what the replicated state does not have of a session whose home is
	// this node. found is false if the session has ended, or with an error.
	load(ctx context.Context, in *inherited) (found bool, err error)
	// loadInherited is load for the sessions of an adoption. While the store fails, it waits. It
	// removes from the list those that need not be created.
	loadInherited(a *adoption)

	// willAdopted follows the adoption of a will whose delay has begun now, because the replicated
	// state does not know when its client has disconnected.
	willAdopted(w *will)

	// begin returns when the replicated state has the sessions of an earlier cluster, which the
	// store may have. isColdStart reports whether it does not have all of them yet.
	begin(ctx context.Context, j joining) error
	isColdStart() bool
	// lookAtStore returns the view for a batch that a node sent in a step of the replicated log.
	lookAtStore(node string, step uint64) (storeView, error)
	// storeAway returns the error for a CONNECT whose session could not be read or written.
	storeAway(err error) error
}

// journal is the broker's sessionStore. Code that handles sessions does not know which one it is.
//
// Its users limit how much gathers in it. Connections are not read while more than journalHigh
// bytes wait (admit), and the program reserves room for the messages that it publishes (enter).
type journal struct{ sessionStore }

func newOwnJournal(own *storeLog) *journal { return &journal{&ownStore{log: own}} }

// later calls fn when everything recorded so far has the durability d, or has failed. It treats
// DurabilityMemory as DurabilityQuorum. fn is never called before later returns, so the caller
// may hold a lock that fn takes.
func (j *journal) later(fn func(packets.ReasonCode), d Durability) {
	j.enqueue(newAcceptance(fn), d)
}

// flush returns when everything recorded so far has the durability d.
func (j *journal) flush(ctx context.Context, d Durability) error {
	return awaitAcceptance(ctx, func(a *acceptance) { j.await(a, d) })
}
