package engine

import (
	"time"

	"github.com/shoalmq/shoal/internal/codec"
	core "github.com/shoalmq/shoal/internal/session"
)

// What an adoption does with each of its sessions; see adoption.go.

// makeInherited creates an inherited session. It collects messages until adoptionEnds.
func (n *clusterState) makeInherited(in *inherited) *session {
	b := n.b
	old := b.sessions.get(in.ClientID)
	if old != nil {
		old.abandon() // the replicated state is newer
	}
	s := b.newSession(in.ClientID)
	s.enter(phaseAdopting)
	s.forgetEarlierDeliveries()
	s.expiry, s.epoch, s.adopted = in.Kept.Expiry, in.Owner.Epoch, in.Owner.Since
	if in.Owner.Node != "" && s.epoch > in.Owner.Settled {
		s.epoch-- // the client is just connecting, and has got nothing with its last claim
	}
	if in.Owner.Creator.Known {
		s.belongTo(in.Owner.Creator)
	} else {
		s.belongTo(in.Kept.Creator)
	}
	s.fence, s.adoptedEarlier = fenceOf(&in.Owner), in.Owner.Earlier
	s.away = b.now()
	if in.Kept.Away != 0 {
		s.away = time.Unix(in.Kept.Away, 0)
	}
	for _, e := range in.Kept.Entries {
		if e.State != core.Done && !in.IsForOthers(&e) {
			e.Doubtful = e.Doubtful || (e.State == core.Queued && e.Seq <= in.Kept.Doubt)
			s.core.Resume(e)
			s.inherit(&e)
			s.hadUpTo(&e)
		}
	}
	s.core.Skip(max(in.Kept.Top, in.Kept.Noted))
	b.cluster.state.TakeUnnoted(in)
	s.rewrite = len(in.Unnoted()) > 0
	for id := range in.Kept.Received {
		s.core.ResumeReceived(id)
	}
	for filter, record := range in.Kept.Subscriptions {
		sub, err := b.readSubscription(codec.NewReader(record))
		if err != nil {
			b.log.Error("cannot restore a subscription after the loss of its node",
				"client_id", in.ClientID,
				"topic", filter, "error", err)
		}
		if sub == nil {
			continue
		}
		sub.s = s
		if _, err := s.subscribe(sub); err != nil {
			b.log.Error("a subscription is not restored after the loss of its node, "+
				"because it is not allowed",
				"client_id", in.ClientID,
				"topic", filter, "error", err)
		}
	}
	s.enrol()
	n.putInherited(old, s)
	return s
}

// adoptionEnds appends to the inherited queue the messages that were on their way to the lost
// node, and then those that arrived here since.
func (s *session) adoptionEnds() {
	s.mu.Lock()
	defer s.mu.Unlock()
	adopting := s.phaseData
	if !s.enter(phaseHome) {
		return
	}
	s.setDurable(true)
	s.withdrawHandedBack()
	s.b.journal.adopted(s, adopting.rewrite)
	for i, list := range [][]collected{adopting.early, adopting.collected} {
		for _, e := range list {
			if !s.core.Has(e.Msg.ID, e.Share) && (i > 0 || !s.passedBy(e.Msg)) {
				s.core.Push(e.Entry)
				s.inherit(&e.Entry)
			}
		}
	}
	s.startExpiry(max(0, s.left()))
	if o := s.b.cluster.state.Owner(s.clientID); o != nil && o.Node != "" && o.Epoch > o.Settled {
		s.outlastClaim() // the client has been connecting since before the session was here
	}
}
