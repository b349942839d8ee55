package formattest

import (
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Properties returns a sample with all properties that are stored with a message.
func Properties() *packets.Properties {
	return &packets.Properties{
		PayloadFormatIndicator: packets.Some[byte](1), ContentType: packets.Some("type"),
		ResponseTopic: packets.Some("response"), CorrelationData: []byte("correlation"),
		UserProperties: []packets.UserProperty{{Key: "k1", Value: "v1"}, {Key: "k2", Value: "v2"}},
	}
}

// Message returns a sample in which all encoded fields are set. Here and in other samples numbers
// are above 127, because a smaller varint cannot be told from a byte.
func Message() *session.Message {
	m := &session.Message{
		ID: session.ID{Origin: 1001, Number: 1002}, TopicName: "topic", Payload: []byte("payload"),
		Properties: Properties(), Publisher: "publisher", Expires: 1 << 62,
		Origin: &session.Origin{PacketID: 1003, Will: 1004, At: 1005, Again: 1006},
		QoS:    2, Retain: true,
	}
	m.SetDurability(3)
	return m
}

// Timed returns the sample Message with its time of arrival.
func Timed() *session.Message {
	m := Message()
	m.SetArrivedAt(1<<60 | 0x0102030405<<session.ArrivalShift)
	m.SetTimed(true)
	return m
}

// Entry returns a sample in which all encoded fields are set.
func Entry() *session.Entry {
	return &session.Entry{
		Msg: Message(), SubIDs: []uint32{1011, 1012}, Share: "$share/group/topic", Seq: 1013,
		PacketID: 1014, QoS: 1, Retain: true, State: session.Released, PossiblyDelivered: true,
		Redelivered: true, Fresh: true,
	}
}
