package session

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/shoalmq/shoal/packets"
)

// Two brokers that are joined by a bridge may both retain a value for a topic during an outage.
// When the values cross afterwards, each would replace the other. So a retained message states when
// it first arrived at a broker, and the receiver keeps the newer value; see retain.Store.HasNewer.
//
// A wrong clock must have no effect while the link works, so there are two cases:
//
//   - The message has waited at its sender. It is late, and is compared with any value.
//   - It was sent at once, but the link may stall without ending the connection. It is compared
//     only with a value that the sender cannot have seen, because it has not acknowledged it.

// The names of the User Properties.
const (
	// BridgeProperty is in the CONNECT of a bridge that follows these rules; see BridgeMark.
	BridgeProperty = "shoal-bridge"
	// LateProperty has the time of the first arrival of a late message, in Unix milliseconds.
	LateProperty = "shoal-retained"
	// sentProperty has that time for a message that was sent at once. The receiver removes it.
	sentProperty = "shoal-sent"
)

// lateAfter is how long a message may wait behind others before it counts as late.
const lateAfter = int64(time.Second)

// Peer is what the sender of a retained message knows about the other end of a bridge.
type Peer struct {
	// Connected is when the connection started, in Unix nanoseconds.
	Connected int64
	// IsUpToDate says that the peer is a Shoal, and has been sent an acknowledgement for each of
	// its messages. Otherwise the message may answer a value that the peer takes for unseen.
	IsUpToDate bool
}

// StateArrival returns the User Properties with which a retained message crosses a bridge at now.
// It does not change list. Times are in Unix nanoseconds.
func StateArrival(list []packets.UserProperty, arrived, now int64, to Peer) []packets.UserProperty {
	isLate := arrived+1<<ArrivalShift <= to.Connected || now-arrived >= lateAfter
	if arrived == 0 || !isLate && !to.IsUpToDate || lastValue(list, LateProperty) != "" {
		return list
	}
	stated := packets.UserProperty{Key: sentProperty, Value: formatMilli(milliOf(arrived))}
	if isLate {
		stated.Key = LateProperty
	}
	return append(slices.Clip(list), stated)
}

// LimitToUnseen changes the time of a received message that was sent at once, so that it can only
// lose against a value that its sender has not seen. unseen returns the earliest arrival among the
// messages that the sender has not acknowledged, or the present time if there are none. The change
// is made in a copy, because a hook may have kept list.
func LimitToUnseen(list []packets.UserProperty, unseen func() int64) []packets.UserProperty {
	if i := slices.IndexFunc(list, isSent); i >= 0 {
		stated, _ := strconv.ParseInt(list[i].Value, 10, 64)
		list = slices.Clone(list)
		list[i].Value = formatMilli(max(stated, milliOf(unseen())-1))
	}
	return list
}

// WithoutSentTime returns the User Properties with which a received message is published.
func WithoutSentTime(list []packets.UserProperty) []packets.UserProperty {
	if !slices.ContainsFunc(list, isSent) {
		return list
	}
	return slices.DeleteFunc(slices.Clone(list), isSent)
}

// FirstArrival returns when a message that has reached this broker at arrived has first reached any
// broker, in Unix milliseconds. A stated time in the future counts as arrived.
func FirstArrival(p *packets.Properties, arrived int64) (milli int64, isStated bool) {
	milli = milliOf(arrived)
	if p == nil {
		return milli, false
	}
	list := p.UserProperties
	text := cmp.Or(lastValue(list, LateProperty), lastValue(list, sentProperty))
	stated, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return milli, false
	}
	return min(stated, milli), true
}

// FirstUnacknowledged returns the arrival of the first message in flight, or now if there is none.
func (s *Session) FirstUnacknowledged(now int64) int64 {
	for i := range s.sent {
		if e := s.out.at(i); e.State != Done && e.Msg != nil {
			return e.Msg.ArrivedAt()
		}
	}
	return now
}

func isSent(u packets.UserProperty) bool { return u.Key == sentProperty }
func milliOf(nano int64) int64           { return time.Unix(0, nano).UnixMilli() }
func formatMilli(milli int64) string     { return strconv.FormatInt(milli, 10) }
