package engine

import (
	"errors"
	"slices"

	"github.com/shoalmq/shoal/internal/fsm"
	"github.com/shoalmq/shoal/internal/record"
	core "github.com/shoalmq/shoal/internal/session"
)

// Only one member of a shared group gets a QoS 2 message (guarantee 7, [MQTT-4.8.2-5]). A message
// is given to a member before it is withdrawn from another one, so a fault can leave copies. An
// entry that was handed on, inherited or moved may have such copies. It is sent only when the
// replicated log has awarded the message to it (package fsm), and the other copies are withdrawn.
//
// A session that hands on a message forfeits its award first, and waits until all nodes know that.
// So a node may withdraw a copy whenever it knows of an award for another entry: that entry sends
// the message, or its own copy arrives later.
//
// If the nodes share a store, the keeper writes the awards there, for a new cluster:
//
//	Space "awards"  key fsm.Award.Message → the fsm.Award

const spaceAwards = "awards"

// bid asks for the awards of the next messages, if the session waits for them. The caller holds
// s.mu.
func (s *session) bid() {
	entries := s.core.Bid()
	if len(entries) == 0 {
		return
	}
	n, agreed := s.b.cluster, make(chan error, 1)
	// The Owner is read first: if the cluster removes this node after the check, the bid is void.
	if o := n.state.Owner(s.clientID); o == nil || s.isOutdated() {
		agreed <- errLost
	} else {
		// The lock is held, so that a forfeit of these awards is proposed after the bid.
		n.c.ProposeAsync(fsm.BidCommand(s.clientID, o, s.awardsFor(entries)),
			func(_ any, err error) { agreed <- err })
	}
	n.spawn(func() {
		err := n.resultOf(agreed)
		if err == nil {
			err = n.awaitAwardsKept()
		}
		s.decide(err)
	})
}

// decide ends a bid, and sends the messages that the session has won. After an error, or without a
// verdict, the session bids again after a pause.
func (s *session) decide(err error) {
	n, verdict := s.b.cluster, s.verdict
	if err != nil {
		n.lull(storeRetry)
		verdict = func(*core.Entry) core.Verdict { return core.Undecided }
	}
	s.mu.Lock()
	all := !s.phase.lives() || s.core.Decide(verdict)
	s.mu.Unlock()
	if !all && err == nil {
		n.lull(passPause)
	}
	if n.life.Err() != nil {
		return
	}
	s.mu.Lock()
	s.pump(s.b.nano())
	c := s.conn
	s.mu.Unlock()
	if c != nil {
		c.flush()
	}
}

// verdict returns to whom the message of an entry is awarded, as far as this node knows.
func (s *session) verdict(e *core.Entry) core.Verdict {
	own := fsm.AwardFor(s.clientID, e)
	switch holder, taken := s.b.cluster.state.Holder(own.Message); {
	case !taken:
		return core.Undecided
	case holder == own.Holder:
		return core.Won
	}
	return core.Lost
}

// hasWon reports whether an entry that is not sent yet has the award of its message.
func (s *session) hasWon(e *core.Entry) bool {
	return e.Share != "" && e.QoS == 2 && e.State == core.Queued && s.verdict(e) == core.Won
}

// isAwarded reports whether any entry has the award of a message.
func (n *clusterState) isAwarded(e *core.Entry) bool {
	if e.Msg.QoS != 2 {
		return false
	}
	_, taken := n.state.Holder(fsm.MessageOf(e))
	return taken
}

func (s *session) awardsFor(entries []core.Entry) (list []fsm.Award) {
	for i := range entries {
		list = append(list, fsm.AwardFor(s.clientID, &entries[i]))
	}
	return list
}

// contestedOf returns the lent entries that may have an award. This node may not know of it: a bid
// may be on its way, or a shared store may still have an award that a lost node has forfeited.
func (s *session) contestedOf(lent []core.Entry) (list []core.Entry) {
	for i := range lent {
		if s.b.cluster != nil && lent[i].Contested() {
			list = append(list, lent[i])
		}
	}
	return list
}

// forfeit ends the awards of lent entries, and calls then on another goroutine when all nodes and a
// shared store know that. Like whenAgreed, it does not call then if this node is removed or stops.
func (s *session) forfeit(entries []core.Entry, removed func() bool, then func()) {
	n := s.b.cluster
	n.handingOn.add()
	n.spawn(func() {
		defer n.handingOn.done()
		for !removed() && !s.isOutdated() && n.life.Err() == nil {
			// A new cluster may have restored an award from the store once more.
			if s.forfeitOnce(entries) == nil &&
				!slices.ContainsFunc(entries, func(e core.Entry) bool { return s.hasWon(&e) }) {
				then()
				return
			}
			n.lull(storeRetry)
		}
	})
}

func (s *session) forfeitOnce(entries []core.Entry) error {
	n, result := s.b.cluster, make(chan error, 1)
	n.withinTerm(func() {
		if s.isOutdated() { // the heir may have sent the messages
			result <- errLost
			return
		}
		n.c.ProposeAsync(fsm.ForfeitCommand(s.awardsFor(entries)),
			func(_ any, err error) { result <- err })
	})
	if err := n.resultOf(result); err != nil {
		return err
	}
	n.afterBarrier(func(err error) { result <- err })
	if err := n.resultOf(result); err != nil {
		return err
	}
	return n.awaitAwardsKept()
}

// awaitAwardsKept returns when a shared store has the awards as this node knows them.
func (n *clusterState) awaitAwardsKept() error {
	if n.commonLog == nil {
		return nil
	}
	kept := make(chan error, 1)
	n.keeper.await(n.keeper.reached(), func(err error) { kept <- err })
	return n.resultOf(kept)
}

// resultOf waits for a result until this node stops. A command that was applied has no error.
func (n *member) resultOf(result <-chan error) error {
	select {
	case err := <-result:
		if errors.Is(err, ErrResultUnknown) {
			return nil
		}
		return err
	case <-n.life.Done():
		return ErrClosed
	}
}

// AwardsChanged implements fsm.Node.
func (f *follower) AwardsChanged(index uint64, messages []fsm.Digest) {
	if f.commonLog == nil {
		return
	}
	f.keeper.keep(func() (ops []Op) {
		for _, m := range messages {
			key := m[:]
			ops = append(ops, Op{Space: spaceAwards, Key: key, Value: f.keeper.award(string(key))})
		}
		return ops
	})
	f.keeper.reach(index)
}

// AwardsAged implements fsm.Node. It withdraws the copies that have lost while their clients were
// away, before their awards are forgotten.
func (f *follower) AwardsAged() {
	if !f.isUp() {
		return
	}
	f.spawn(f.withdrawAllLost)
}

func (s *session) withdrawLost() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.phase != phaseHome {
		return
	}
	for _, e := range s.core.Lend(func(e *core.Entry) bool {
		// A bid that is on its way may still win, after a forfeit.
		return e.Contested() && !s.core.WasBid(e) && s.verdict(e) == core.Lost
	}) {
		s.core.Given(e.Seq)
	}
}

// award returns the stored form of an award by its key, nil if there is none.
func (k *keeper) award(key string) []byte {
	var a fsm.Award
	taken := len(key) == len(a.Message)
	if taken {
		a.Message = fsm.Digest([]byte(key))
		a.Holder, taken = k.n.state.Holder(a.Message)
	}
	if !taken {
		return nil
	}
	return a.Append(record.New())
}

// awarded returns the keys of all awards.
func (k *keeper) awarded() (keys []string) {
	for _, m := range k.n.state.Awarded() {
		keys = append(keys, string(m[:]))
	}
	return keys
}
