package history

import (
	"cmp"
	"fmt"
	"slices"
)

// Rule is the name of a rule that a history can violate.
type Rule string

// These are the rules, with the cases that they leave open. The numbers are those of the guarantees
// in the README.
const (
	// MessageLost: a QoS 1 or 2 message was acknowledged, but did not reach a session that had
	// subscribed before with QoS 1 or 2 (guarantees 1, 2, 4, 5). The rule applies only to sessions
	// that certainly existed, with the subscription, until they were drained or had got a later
	// message of the same publisher, topic and QoS. A session may lose a message if its queue can
	// have reached its own Limit (gap queue-full), or can have been the longest of a tenant at the
	// tenant's Limit (gap tenant-queues-full).
	MessageLost Rule = "message-lost"
	// ExactlyOnce: a session got a QoS 2 message more often than it was published (4). A PUBLISH
	// that repeats a packet identifier before its release is part of the same delivery. If a
	// publisher starts a new exchange for the same message, it has published the message again. So
	// it has if it continues an exchange after all nodes have lost their data.
	ExactlyOnce Rule = "exactly-once"
	// Repeated: a QoS 1 message was delivered on one connection more often than it was published
	// [MQTT-4.4.0-1], or again on a later connection without DUP [MQTT-3.3.1-1]. The loss of a node
	// excuses neither: its successor must set DUP on all that the node may have sent. But a member
	// may get one copy from the backlog of its group after a fault (gap group-backlog-copy).
	Repeated Rule = "repeated"
	// EndlessCopies: a QoS 1 message came eight times without DUP, because its publisher got no
	// acknowledgement, although all its subscribers had got it each time. That is accepted if a
	// session or the retained messages may have refused it (gap refused-by-some).
	EndlessCopies Rule = "endless-copies"
	// AtMostOnce: a session got a QoS 0 message more often than it was published.
	AtMostOnce Rule = "at-most-once"
	// DupFlag: DUP was set on the first connection of a session, or for a message that is newer
	// than the connection [MQTT-3.3.1-1]. A member of a group may get DUP if another member has
	// left. A member or a resumed session may get it with QoS 1 if a publisher has repeated a QoS 2
	// message after a fault, and a resumed session also if the message was published during a
	// fault or less than a second after it.
	DupFlag Rule = "dup-flag"
	// PacketIdentifier: a packet identifier was used for another QoS 2 message before the client
	// had released it [MQTT-4.3.3-10].
	PacketIdentifier Rule = "packet-identifier"
	// Disorder: a session got two messages of the same publisher, topic and QoS in the wrong order
	// (8). Only first deliveries count. A message is before another one if it was acknowledged
	// before the other was sent, or if it was sent first on each connection on which the other was
	// sent. Refused messages have no order. Neither have messages that a shared group passes on
	// from a member that leaves, is offline or hangs, or that their publisher repeats for a group
	// (gap group-order).
	Disorder Rule = "disorder"
	// TwoConnections: the broker still answered or delivered on a connection after it had accepted
	// a later connection of the same client (3). This is certain if the request or the message was
	// sent after the client had received the later CONNACK.
	TwoConnections Rule = "two-connections"
	// StaleOwner: like TwoConnections, for the acknowledgement of a PUBLISH (3).
	StaleOwner Rule = "stale-owner"
	// Unknown: a message was delivered that nobody had sent before, or not to that topic.
	Unknown Rule = "unknown-message"
	// Corrupted: a payload differs from what was sent.
	Corrupted Rule = "corrupt"
	// NotSubscribed: a session got a message for which it had no subscription, or one that was sent
	// after the UNSUBACK.
	NotSubscribed Rule = "not-subscribed"
	// Unasked: an acknowledgement was received for something that was not sent on that connection.
	Unasked Rule = "unasked"
	// SharedTwice: more than one member of a group got the same message (7). The rule always
	// applies to deliveries with QoS 2 [MQTT-4.8.2-5], and to messages that were published with QoS
	// 0. Other messages may go to another member when one leaves. A fault alone does not excuse
	// that.
	SharedTwice Rule = "shared-twice"
	// SharedLost: no member of a group got an acknowledged message of QoS 1 or 2 (7). The rule
	// applies only if the group certainly had a member all the time, and if no member can have
	// taken messages with it: by unsubscribing, by the end of a persistent session, or, for QoS 2,
	// by the end of any session that has subscribed with QoS 2 [MQTT-4.8.2-5].
	SharedLost Rule = "shared-lost"
	// RetainedStale: a new subscription got a retained message that had certainly been replaced
	// before, or got it after the message that replaces it (6).
	RetainedStale Rule = "retained-stale"
	// RetainedMissing: a new subscription got no retained message, although there certainly was one
	// (6).
	RetainedMissing Rule = "retained-missing"
	// RetainedDiffers: after everything was quiet, two new subscriptions got different retained
	// messages of one topic (6).
	RetainedDiffers Rule = "retained-differs"
	// WillLost: a will was certainly due, but did not reach a session that must get it (5). A will
	// with a delay is certainly due only if the client has not tried to resume its session until
	// the cluster had been calm for the delay and 30 s more [MQTT-3.1.3-9]. A single broker may
	// lose one if its store fails, and the broker ends before the store works again
	// (gap will-while-store-fails).
	WillLost Rule = "will-lost"
	// WillEarly: a will came while the broker still answered on its connection, or before its delay
	// was over although the session went on [MQTT-3.1.2-8]. The delay is not checked if all nodes
	// lost their data just after the CONNECT, or stopped together after a clock was set wrong.
	WillEarly Rule = "will-early"
	// WillTwice: a session got a will twice, by the rules of ExactlyOnce, Repeated and AtMostOnce.
	WillTwice Rule = "will-twice"
	// WillVoid: a will was published although the client had resumed its session within the delay
	// [MQTT-3.1.3-9], or although the client had sent a DISCONNECT, and the broker had closed the
	// connection because of it [MQTT-3.1.2-10]. The latter is excused if the client's own node
	// failed meanwhile or could not tell the others, or if all nodes lost their data soon after.
	// Nor may the will of a refused CONNECT come [MQTT-3.1.2-7], with only the last exception.
	WillVoid Rule = "will-void"
	// PresenceWrong: in a history with Watched events, a client is not online on the node of its
	// drained connection, or is online although all its connections have ended. The watcher has no
	// access rule, so it must not see the client of a tenant at all.
	PresenceWrong Rule = "presence"
	// SessionPresent: a CONNACK has Session Present 1 after a Clean Start [MQTT-3.2.2-2] or for a
	// client without a session, or 0 although the session must exist (4, 5). A session with a
	// Limit may have 0 because it has lost a message, and then goes on.
	SessionPresentWrong Rule = "session-present"
)

// Options select what is checked. The zero value checks everything.
type Options struct {
	// Without disables rules.
	Without []Rule
	// ExcuseLostNodes excuses the loss of sessions whose node was killed, for clusters in which
	// each session is only on one node.
	ExcuseLostNodes bool
	// SingleBroker says that the history is of a broker without a cluster, which has a gap of its
	// own for wills.
	SingleBroker bool
}

// Violation is a fault that is certain.
type Violation struct {
	Rule    Rule
	Text    string // what is wrong, as a sentence
	Message string // the message concerned, if there is one
	Client  string // the client that noticed the fault
	Events  []int  // the events that show the fault, as ascending indices of the History
}

// Report is the result of Check.
type Report struct {
	Violations []Violation // in the order of the last event of each
	Summary    Summary
}

// Summary tells how much was checked, because a history in which nothing can be checked has no
// violations either.
type Summary struct {
	Connections, Sessions, Messages, Acknowledged, Deliveries int
	// MustArrive is the number of pairs of an acknowledged message and a session to which
	// MessageLost or SharedLost applied. WillsDue is the number for WillLost, and RetainedRead the
	// number of retained topics that new subscriptions have read.
	MustArrive, WillsDue, RetainedRead int

	gaps    gapCounts
	watched int // clients whose presence was compared
}

// String returns the summary as one line of text. It ends with the known gaps that the checker has
// seen and accepted, and how often.
func (s Summary) String() string {
	return fmt.Sprintf("%d connections, %d sessions, %d messages of which %d were acknowledged, %d deliveries; %d had to arrive, %d wills were due, %d retained topics read, %d clients watched; known gaps: %s",
		s.Connections, s.Sessions, s.Messages, s.Acknowledged, s.Deliveries, s.MustArrive,
		s.WillsDue, s.RetainedRead, s.watched, s.gaps)
}

// checker collects violations.
type checker struct {
	*model
	opts Options
	Report
}

// Check returns the violations in a history. It neither changes nor keeps h.
func Check(h History, o Options) Report {
	c := &checker{opts: o}
	c.model = newModel(h, o)
	c.checkConnections()
	c.checkSessionPresent()
	c.checkDeliveries()
	c.checkRepetitions()
	c.checkEndlessCopies()
	c.checkOrder()
	c.checkLoss()
	c.checkShared()
	c.checkRetained()
	c.checkWills()
	c.checkPresence()
	slices.SortStableFunc(c.Violations, func(a, b Violation) int {
		return cmp.Compare(last(a.Events), last(b.Events))
	})
	c.Summary.Connections, c.Summary.Sessions = len(c.conns), len(c.sessions)
	return c.Report
}

func last(list []int) int {
	if len(list) == 0 {
		return -1
	}
	return list[len(list)-1]
}

// found records a violation, unless its rule is disabled. An event of -1 means none.
func (c *checker) found(r Rule, client string, m *message, events []int, format string,
	args ...any,
) {
	if slices.Contains(c.opts.Without, r) {
		return
	}
	v := Violation{Rule: r, Client: client, Text: fmt.Sprintf(format, args...)}
	if m != nil {
		v.Message = m.name
	}
	for _, e := range events {
		if e >= 0 {
			v.Events = append(v.Events, e)
		}
	}
	slices.Sort(v.Events)
	v.Events = slices.Compact(v.Events)
	c.Violations = append(c.Violations, v)
}
