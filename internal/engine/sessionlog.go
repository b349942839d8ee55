package engine

import core "github.com/shoalmq/shoal/internal/session"

// sessionLog implements core.Log. It passes changes of the queue to the journal, and reports
// dropped messages. All methods are called with s.mu held.
type sessionLog session

var _ core.Log = (*sessionLog)(nil)

func (l *sessionLog) Enqueued(e *core.Entry) {
	(*session)(l).weigh()
	if (*session)(l).keeps(e) {
		l.b.journal.enqueued((*session)(l), e)
	}
}

func (l *sessionLog) Sent(e *core.Entry) {
	if (*session)(l).keeps(e) {
		l.b.journal.sent((*session)(l), e)
	}
}

func (l *sessionLog) PubRecReceived(e *core.Entry) {
	if (*session)(l).keeps(e) {
		l.b.journal.pubRecReceived((*session)(l), e)
	}
}

func (l *sessionLog) Received(packetID uint16) {
	if (*session)(l).isLasting() {
		l.b.journal.received((*session)(l), packetID)
	}
}

func (l *sessionLog) Completed(packetID uint16) {
	if (*session)(l).isLasting() {
		l.b.journal.completed((*session)(l), packetID)
	}
}

func (l *sessionLog) Ended(e *core.Entry, why core.Why) {
	(*session)(l).weigh()
	if l.b.cluster != nil {
		(*session)(l).noteAnswered(e, why)
	}
	if e.Seq != 0 && (*session)(l).keeps(e) {
		l.b.journal.entryEnded((*session)(l), e)
	}
	var reason DropReason
	switch why {
	case core.Refused:
		reason = DropRefused
	case core.Expired:
		reason = DropExpired
	case core.Outside:
		reason = DropNotAuthorized
	case core.TooLarge:
		reason = DropTooLarge
	case core.QueueFull:
		reason = DropQueueFull
	default:
		return
	}
	l.b.Drop(DroppedEvent{
		ClientID: l.clientID, TopicName: e.Msg.TopicName, QoS: e.QoS,
		Reason: reason,
	})
}
