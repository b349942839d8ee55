package record

import (
	"cmp"
	"slices"
	"strings"

	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// Bits of the first byte of a message. The lower two are its QoS.
const (
	// FlagRetain is the RETAIN flag. Other records of messages use the same bit.
	FlagRetain     = 1 << 2
	flagProperties = 1 << 3
	flagExpires    = 1 << 4

	flagDurability = 5 // two bits from here on are the Durability
	flagOrigin     = 1 << 7
)

// A mark may come before the first byte of a message. Its two lower bits are set, which they never
// are in that byte, because there is no QoS 3.
const (
	markTimed = 3 // the time of arrival follows, unless the mark also has markUntimed
	// markNames: the publisher and the user are encoded by appendName. It is new in level 11.
	markNames   = 1 << 2
	markUntimed = 1 << 3
)

// AppendArrival appends a time of arrival, which is given in Unix nanoseconds.
func AppendArrival(b []byte, nano int64) []byte {
	t := nano >> session.ArrivalShift
	return append(b, byte(t), byte(t>>8), byte(t>>16), byte(t>>24), byte(t>>32))
}

// ReadArrival reads what AppendArrival wrote.
func ReadArrival(r *codec.Reader) (nano int64) {
	for i := range 5 {
		nano |= int64(r.Byte()) << (8*i + session.ArrivalShift)
	}
	return nano
}

// AppendMessage appends a message, without version byte: it is part of larger records.
func AppendMessage(b []byte, m *session.Message) []byte {
	return appendMessage(b, m, m.TopicName, m.User != "")
}

// AppendWithoutTopic is AppendMessage for a record in memory, whose key has the topic.
func AppendWithoutTopic(b []byte, m *session.Message) []byte {
	return appendMessage(b, m, "", true)
}

func appendMessage(b []byte, m *session.Message, topic string, hasNames bool) []byte {
	mark := byte(markTimed)
	if hasNames {
		mark |= markNames
	}
	if m.IsTimed() {
		b = AppendArrival(append(b, mark), m.ArrivedAt())
	} else if hasNames {
		b = append(b, mark|markUntimed)
	}
	flags := byte(m.QoS) | m.Durability()<<flagDurability
	if m.Retain {
		flags |= FlagRetain
	}
	if m.Properties != nil {
		flags |= flagProperties
	}
	if m.Expires != 0 {
		flags |= flagExpires
	}
	if m.Origin != nil {
		flags |= flagOrigin
	}
	b = append(b, flags)
	b = codec.AppendUint(b, m.ID.Origin)
	b = codec.AppendUint(b, m.ID.Number)
	b = codec.AppendString(b, topic)
	if hasNames {
		b = appendName(appendName(b, m.Publisher, m.TopicName), m.User, m.Publisher)
	} else {
		b = codec.AppendString(b, m.Publisher)
	}
	if m.Expires != 0 {
		b = codec.AppendUint(b, uint64(m.Expires))
	}
	if m.Properties != nil {
		b = AppendProperties(b, m.Properties)
	}
	if m.Origin != nil {
		b = AppendOrigin(b, m.Origin)
	}
	return codec.AppendBytes(b, m.Payload)
}

// appendName appends a name, or only its position if it occurs in a text that the reader already
// has. A topic often contains the ClientID, and a ClientID the user.
func appendName(b []byte, name, known string) []byte {
	at := strings.Index(known, name)
	if at < 0 || name == "" {
		return append(codec.AppendUint(b, uint64(len(name))<<1), name...)
	}
	return codec.AppendUint(codec.AppendUint(b, uint64(len(name))<<1|1), uint64(at))
}

// viewName reads what appendName wrote. The result refers to the record, or to known.
func viewName(r *codec.Reader, known string) string {
	n := r.Uint()
	length := n >> 1
	if n&1 == 0 {
		return r.StringRefOf(length)
	}
	at := r.Uint()
	if at > uint64(len(known)) || length > uint64(len(known))-at {
		r.Fail()
		return ""
	}
	return known[at : at+length]
}

// AppendOrigin appends the exchange by which a message came from its publisher.
func AppendOrigin(b []byte, o *session.Origin) []byte {
	for _, n := range []uint64{uint64(o.PacketID), o.Will, o.At, o.Again} {
		b = codec.AppendUint(b, n)
	}
	return b
}

// ReadOrigin reads what AppendOrigin wrote.
func ReadOrigin(r *codec.Reader) *session.Origin {
	return &session.Origin{
		PacketID: uint16(r.Uint()), Will: r.Uint(), At: r.Uint(),
		Again: r.Uint(),
	}
}

// ReadMessage reads what AppendMessage wrote. The payload refers to the record.
func ReadMessage(r *codec.Reader) *session.Message {
	m := new(session.Message)
	ViewMessage(r, m)
	m.TopicName = strings.Clone(m.TopicName)
	names := strings.Clone(m.Publisher + m.User)
	m.Publisher, m.User = names[:len(m.Publisher)], names[len(m.Publisher):]
	return m
}

// ViewMessage is ReadMessage into m, whose names then refer to the record too.
func ViewMessage(r *codec.Reader, m *session.Message) { ViewWithTopic(r, m, "") }

// ViewWithTopic is ViewMessage for the result of AppendWithoutTopic.
func ViewWithTopic(r *codec.Reader, m *session.Message, topic string) {
	*m = session.Message{}
	var mark byte
	flags := r.Byte()
	if flags&markTimed == markTimed {
		mark = flags
		if mark&markUntimed == 0 {
			m.SetArrivedAt(ReadArrival(r))
			m.SetTimed(true)
		}
		flags = r.Byte()
	}
	m.QoS = packets.QoS(flags & 3)
	m.Retain = flags&FlagRetain != 0
	m.SetDurability(flags >> flagDurability & 3)
	m.ID.Origin = r.Uint()
	m.ID.Number = r.Uint()
	m.TopicName = cmp.Or(r.StringRef(), topic)
	if mark&markNames != 0 {
		m.Publisher = viewName(r, m.TopicName)
		m.User = viewName(r, m.Publisher)
	} else {
		m.Publisher = r.StringRef()
	}
	if flags&flagExpires != 0 {
		m.Expires = int64(r.Uint())
	}
	if flags&flagProperties != 0 {
		m.Properties = ReadProperties(r)
	}
	if flags&flagOrigin != 0 {
		m.Origin = ReadOrigin(r)
	}
	m.Payload = r.Bytes()
}

const (
	hasFormat = 1 << iota
	hasContentType
	hasResponseTopic
	hasCorrelation
)

// AppendProperties appends those properties that travel with an application message.
func AppendProperties(b []byte, p *packets.Properties) []byte {
	var has byte
	if p.PayloadFormatIndicator.Set {
		has |= hasFormat
	}
	if p.ContentType.Set {
		has |= hasContentType
	}
	if p.ResponseTopic.Set {
		has |= hasResponseTopic
	}
	if p.CorrelationData != nil {
		has |= hasCorrelation
	}
	b = append(b, has)
	if p.PayloadFormatIndicator.Set {
		b = append(b, p.PayloadFormatIndicator.Value)
	}
	if p.ContentType.Set {
		b = codec.AppendString(b, p.ContentType.Value)
	}
	if p.ResponseTopic.Set {
		b = codec.AppendString(b, p.ResponseTopic.Value)
	}
	if p.CorrelationData != nil {
		b = codec.AppendBytes(b, p.CorrelationData)
	}
	b = codec.AppendUint(b, uint64(len(p.UserProperties)))
	for _, u := range p.UserProperties {
		b = codec.AppendString(b, u.Key)
		b = codec.AppendString(b, u.Value)
	}
	return b
}

// ReadProperties reads what AppendProperties wrote, into memory of its own.
func ReadProperties(r *codec.Reader) *packets.Properties {
	p := new(packets.Properties)
	has := r.Byte()
	if has&hasFormat != 0 {
		p.PayloadFormatIndicator = packets.Some(r.Byte())
	}
	if has&hasContentType != 0 {
		p.ContentType = packets.Some(r.String())
	}
	if has&hasResponseTopic != 0 {
		p.ResponseTopic = packets.Some(r.String())
	}
	if has&hasCorrelation != 0 {
		p.CorrelationData = append([]byte{}, r.Bytes()...)
	}
	n := r.Count()
	p.UserProperties = slices.Grow(p.UserProperties, n)
	for range n {
		p.UserProperties = append(p.UserProperties,
			packets.UserProperty{Key: r.String(), Value: r.String()})
	}
	return p
}
