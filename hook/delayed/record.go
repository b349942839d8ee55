package delayed

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io"
	"time"

	"github.com/shoalmq/shoal"
	"github.com/shoalmq/shoal/internal/base/codec"
	"github.com/shoalmq/shoal/internal/broker/access"
	"github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// tableName is that of the table with the messages, by their IDs.
const tableName = "shoal.delayed"

// Message is a message that waits.
type Message struct {
	ID      string
	Due     time.Time
	Key     string        // that its publisher has given it, or ""
	Message shoal.Message // with its Publisher and its User

	// login is nil for a message of the application, and for one that was stored below format level
	// 10.
	login *access.StoredLogin
}

// tenant returns the tenant for which the message counts, or "".
func (m *Message) tenant() string {
	tenant, _ := shoal.SplitTenant(m.Message.TopicName)
	return tenant
}

// newID returns the ID of a message without a key. Later IDs are greater, so that the messages of a
// publisher keep their order if they are due at the same time.
func newID(number uint64) string { return fmt.Sprintf("%016x%.8s", number, rand.Text()) }

// idOf returns the ID of a client's message with a key.
func idOf(client *shoal.ClientInfo, key string) string {
	b := codec.AppendString(codec.AppendString(nil, key), client.ClientID)
	if p := client.Principal; p != nil {
		b = codec.AppendString(b, p.Name)
		if p.Realm != nil {
			b = append(b, p.Realm.Name...)
		}
	}
	return fmt.Sprintf("%.12x", sha256.Sum256(b))
}

// due returns the message as it is published. Its publisher is then the application, so a key is
// replaced by one that also stands for the client. Otherwise the keys of two clients could collide.
// A key that does not count for a client is removed, because it would count for the application.
func (m *Message) due() shoal.Message {
	due := m.Message
	list := due.Properties.UserProperties
	keyed := session.Keyed{Publisher: due.Publisher, UserProperties: list}
	if id, hasKey := keyed.ID(); hasKey {
		due.Properties.UserProperties = session.WithKey(list, session.KeyFor(id.Bytes(), list))
	} else if session.HasKey(list) {
		due.Properties.UserProperties = session.WithKey(list, "")
	}
	return due
}

const recordVersion = 1

// encode returns the value of a record: the version, the time in Unix nanoseconds, the ClientID,
// the key, and the message as a PUBLISH of MQTT 5. Up to format level 9, the name of a tenant could
// follow. Now an empty name, the login and the user follow, which earlier releases ignore.
func (m *Message) encode() ([]byte, error) {
	b := codec.AppendUint([]byte{recordVersion}, uint64(m.Due.UnixNano()))
	b = codec.AppendString(codec.AppendString(b, m.Message.Publisher), m.Key)
	from := &m.Message.Properties
	b, err := packets.Append(b, &packets.Publish{
		TopicName: m.Message.TopicName, Payload: m.Message.Payload, QoS: m.Message.QoS,
		Retain: m.Message.Retain, PacketID: min(1, uint16(m.Message.QoS)),
		Properties: packets.Properties{
			PayloadFormatIndicator: from.PayloadFormatIndicator, ContentType: from.ContentType,
			MessageExpiryInterval: from.MessageExpiryInterval, ResponseTopic: from.ResponseTopic,
			CorrelationData: from.CorrelationData, UserProperties: from.UserProperties,
		},
	}, packets.V5)
	if l := m.login; l != nil {
		for _, text := range []string{"", l.Name, l.Realm, l.ClientID, l.MountPoint} {
			b = codec.AppendString(b, text)
		}
		b = codec.AppendBool(b, l.IsWhole)
		if m.Message.User != "" {
			b = codec.AppendString(b, m.Message.User)
		}
	}
	return b, err
}

// decode returns a message that refers to the Value of the record.
func decode(record shoal.Record) (Message, error) {
	r := codec.NewReader(record.Value)
	version := r.Byte()
	m := Message{ID: record.Key, Due: time.Unix(0, int64(r.Uint()))}
	m.Message.Publisher = r.String()
	m.Key = r.String()
	var p packets.Publish
	rest, err := decodePublish(&p, r.Rest())
	r = codec.NewReader(rest)
	if _ = r.String(); r.More() {
		m.login = &access.StoredLogin{
			Name: r.String(), Realm: r.String(), ClientID: r.String(), MountPoint: r.String(),
			IsWhole: r.Bool(),
		}
		if r.More() {
			m.Message.User = r.String()
		}
		err = cmp.Or(err, r.Err())
	}
	if version != recordVersion || err != nil {
		return Message{}, fmt.Errorf("delayed: the message %.80q is damaged, or of a later version",
			record.Key)
	}
	m.Message.TopicName, m.Message.Payload = p.TopicName, p.Payload
	m.Message.QoS = p.QoS
	m.Message.Retain = p.Retain
	m.Message.Properties = p.Properties
	return m, nil
}

// decodePublish decodes the PUBLISH at the start of b, and returns the bytes after it.
func decodePublish(p *packets.Publish, b []byte) (rest []byte, _ error) {
	h, err := packets.ParseFixedHeader(b)
	if err != nil {
		return nil, err
	}
	end := h.Size + h.Remaining
	if h.Type != packets.TypePublish || end > len(b) {
		return nil, io.ErrUnexpectedEOF
	}
	return b[end:], p.Decode(h, b[h.Size:end:end], packets.V5)
}
