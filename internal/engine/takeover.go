package engine

import (
	"context"
	"errors"
	"fmt"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	"github.com/shoalmq/shoal/packets"
)

// When a client connects to another node, its session moves there in these steps (guarantees 3, 4
// and 8):
//
//  1. The new node claims the ClientID in the replicated log. When the old node applies the
//     claim, it fences the old connection, which then neither delivers nor acknowledges. The
//     old session still collects messages.
//  2. The new node fetches the session's subscriptions. The old node answers when every node
//     routes their messages to it. The new node waits until all messages that were already sent
//     to it have arrived. Then it subscribes, and waits until every node routes messages for the
//     session to it as well. From now on it collects them.
//  3. The new node fetches the session. Before the old node answers, it waits for every
//     message that other nodes routed to it before step 2. So the session that it sends has
//     all of them, in order.
//  4. The new node again waits for the messages that were already sent to it. It appends what
//     it has collected since step 2, except for messages that also came with the session, and
//     proposes the move to the replicated log. When the log has it, the old node deletes the
//     session.
//
// If a third node is lost between steps 2 and 4, some of its messages may not have reached the
// old node. They are sent again, but would then be queued behind newer messages of the same
// publisher that the new node has collected. The new node therefore drops what it has collected
// and returns to step 2. It does the same if the old node has restarted, since that node no longer
// knows of the move. The replicated log refuses the move if the restart comes later still.
//
// If the new node is lost before step 4, the old node still has the session.

// Requests between nodes. Each begins with the version of the encoding and one of these.
const (
	callOffer  byte = iota + 1 // fetch the subscriptions of a session
	callFetch                  // fetch the whole session
	callFlush                  // send all messages that were routed to the caller
	callPass                   // give a message to a member of a shared group
	callKept                   // wait until the shared store has all retained messages and bans
	callHas                    // ask whether a shared group has had a message
	callOwn                    // ask whether a session of the program is connected
	callHeard                  // wait until the receiver has heard of refused messages
	callSync                   // see syncRounds
	callStore                  // store all messages that were routed to the receiver
	callBroken                 // learn of broken series; see tellBroken
)

// Answers to callOffer and callFetch begin with the version of the encoding and one of these.
const (
	answerNone       byte = iota // the session does not exist, or has ended
	answerSession                // the requested data follows
	answerOutclaimed             // the client has connected again since, to yet another node
	answerAway                   // the shared store fails, and does not have the whole session
	answerAgain                  // the move must begin again; see repetitionsLimit
)

func request(kind byte) []byte { return append(record.New(), kind) }

// claim makes this node the owner of a ClientID. If another node has the session, claim brings it
// here, or ends it on a clean start. The session returned is nil if there is none. The caller has
// the local claim on the ClientID.
func (n *clusterNode) claim(ctx context.Context, claim fsm.Claim, expiry uint32, w *will) (
	epoch uint64, s *session, err error,
) {
	id, cleanStart := claim.ClientID, claim.CleanStart
	n.b.sessions.outlastClaim(id) // there may be no leader for some time
	claim.Will = encodeWill(w, expiry)
	result, err := n.proposeClaim(ctx, &claim)
	if err != nil {
		return 0, nil, fmt.Errorf("claim client: %w", err)
	}
	c, ok := result.(fsm.Claimed)
	if !ok {
		return 0, nil, fmt.Errorf("claim client: %w", asError(result))
	}
	if w != nil {
		w.claimed(c.Epoch)
	}
	m := fsm.Move{ClientID: id, Claimed: c, What: fsm.Whole, Expiry: expiry}
	if s, err = n.bring(ctx, &m, cleanStart); err != nil {
		return 0, nil, err
	}
	if m.Home == n.name() {
		s, err := n.stillHere(ctx, id, cleanStart)
		return c.Epoch, s, err
	}
	if s == nil {
		m.What = fsm.None
		if cleanStart {
			m.What = fsm.Discarded
		}
	}
	if err := n.homes.settle(ctx, s, m); err != nil {
		return 0, nil, err
	}
	return c.Epoch, s, nil
}

// atHome returns the session of a client whose home is this node, or nil if it has ended. It
// waits until adopted sessions are ready. If the session exists only in the replicated state,
// because the CONNECT that was to move it here was cancelled before the move was agreed, atHome
// creates it from there.
func (n *clusterNode) atHome(ctx context.Context, id string) (*session, error) {
	if err := n.awaitInherited(ctx, id); err != nil {
		return nil, err
	}
	if s := n.b.sessions.get(id); s != nil && !s.isElsewhere() {
		if s.isOver() {
			return nil, s.awaitCleared(ctx)
		}
		return s, nil
	}
	in := n.state.Kept(n.name(), id)
	if in == nil {
		return nil, nil
	}
	if found, err := n.homes.load(ctx, in); !found {
		return nil, err
	}
	s := n.makeInherited(in)
	s.adoptionEnds()
	return s, nil
}

// isElsewhere reports whether the state of the session on this node is no longer valid, because
// another node has the session, or will get it.
func (s *session) isElsewhere() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.phase == phaseMoved || s.phase == phaseLost || s.isOutdated()
}

// isOver reports whether the session has ended on this node.
func (s *session) isOver() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cleared != nil
}

// awaitCleared waits until the end of a session is complete. isOver must be true. If it fails, the
// client must not get a new session on any node: that would replace the stored session, whose
// messages for shared groups no other member may have yet.
func (s *session) awaitCleared(ctx context.Context) error {
	select {
	case <-s.cleared:
		return nil
	case <-ctx.Done():
		return errStillEnding
	}
}

// errOutclaimed refuses a CONNECT while the client has connected to another node at the same
// time. CONNACK cannot have the reason code Session taken over. A successful CONNACK with Session
// Present 0 would make the client delete its own session state.
var errOutclaimed = &Error{
	ReasonCode: packets.ServerBusy,
	Reason:     "the client has connected to another node meanwhile",
}

func asError(v any) error {
	err, ok := v.(error)
	switch {
	case !ok:
		return errors.New("unexpected answer from the agreed order")
	case errors.Is(err, fsm.ErrNotCreator):
		return errNotYours
	case errors.Is(err, fsm.ErrOutclaimed):
		return errOutclaimed
	}
	return err
}

// errStillEnding refuses a CONNECT while the end of the client's last session is not complete.
var errStillEnding = &Error{
	ReasonCode: packets.ServerUnavailable,
	Reason:     "the last session of the client is still ending; connect again later",
}
