package backup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/shoalmq/shoal/internal/state/fsm"
	"github.com/shoalmq/shoal/internal/state/naming"
	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
	"github.com/shoalmq/shoal/topics"
)

const (
	mosquittoMagic = "\x00\xb5\x00mosquitto db"
	version        = 6
	// headerSize is the size of the magic text, the unused bytes and the version.
	headerSize = 23
	// maxFile is the size of the largest file.
	maxFile = min(8<<30, math.MaxInt/2)
)

// The kinds of chunks.
const (
	chunkConfig = iota + 1
	chunkMessage
	chunkDelivery
	chunkRetained
	chunkSubscription
	chunkClient
)

// The states of a message that mosquitto sends to a client, as far as they matter.
const (
	stateWaitForPuback  = 3
	stateWaitForPubrec  = 5
	stateResendPubrel   = 6
	stateWaitForPubcomp = 9
	stateQueued         = 11
)

// origin is the ID.Origin of all messages. It is no incarnation of a node, which is a time, and not
// that of stored wills.
const origin = 2

// MosquittoDB converts the mosquitto.db of mosquitto 2.0 into a backup. It reads the whole file
// into memory, as mosquitto does, and does no other I/O.
//
// The format was learned from files of mosquitto 2.0.11. The file starts with a magic text, four
// unused bytes, and the version 6. Chunks follow, each with its kind and its length in four bytes
// each. A chunk is a struct of C with its padding, followed by texts whose lengths are in the
// struct. Numbers of eight bytes have the byte order of the machine, and all others are big-endian.
// The file has no checksum and no mark at its end.
//
// Two faults of mosquitto show in it:
//
//   - Shared subscriptions and wills are missing.
//   - A client without a user name can have the name of another one, or arbitrary bytes.
type MosquittoDB struct {
	// Stopped is set if mosquitto has written the file when it stopped.
	Stopped bool
	// Skipped describes the first things that Shoal cannot take over, and SkippedCount counts all.
	Skipped      []string
	SkippedCount int

	order    binary.ByteOrder
	messages map[uint64]*core.Message // nil for one that is skipped
	retained []*core.Message
	clients  []*client
	byID     map[string]*client
}

// client is a persistent session.
type client struct {
	fsm.SessionCopy
	user    string
	expires int64 // in Unix seconds; 0 if the client was connected, or the session never expires
	// unreleased are the client's own QoS 2 messages for which it has sent no PUBREL.
	unreleased []*core.Message
}

// ReadMosquitto reads a mosquitto.db.
func ReadMosquitto(path string) (*MosquittoDB, error) {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a regular file", path)
	case info.Size() > maxFile:
		return nil, fmt.Errorf("%s has more than %d MiB; let clients empty their queues first", path,
			maxFile>>20)
	}
	if err := checkFile(path); err != nil {
		return nil, err
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	db, err := parse(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return db, nil
}

// checkFile checks the header of a file, so that another kind of file is not read into memory.
func checkFile(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // errors do not matter after reading
	header, err := io.ReadAll(io.LimitReader(f, int64(headerSize)))
	if err != nil {
		return err
	}
	if err := checkHeader(header); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

func checkHeader(data []byte) error {
	switch {
	case len(data) == 0:
		return errors.New("it is empty; stop mosquitto with SIGTERM, so that it writes the file")
	case len(data) < headerSize || !bytes.HasPrefix(data, []byte(mosquittoMagic)):
		return errors.New("it is no database of mosquitto; copy the file again, unchanged")
	}
	if v := binary.BigEndian.Uint32(data[headerSize-4:]); v != version {
		return fmt.Errorf("it has the format %d, and only %d is known; start and stop "+
			"mosquitto 2.0 once with it, which converts older formats", v, version)
	}
	return nil
}

func parse(data []byte) (*MosquittoDB, error) {
	if err := checkHeader(data); err != nil {
		return nil, err
	}
	db := &MosquittoDB{
		order: binary.LittleEndian, messages: make(map[uint64]*core.Message),
		byID: make(map[string]*client),
	}
	for file := (fields{rest: data[headerSize:]}); len(file.rest) > 0; {
		offset := len(data) - len(file.rest)
		kind := file.uint32()
		chunk := &fields{rest: file.bytes(file.uint32())}
		err := errors.New("it is cut off")
		if !file.short {
			err = db.add(kind, chunk)
		}
		if chunk.short {
			err = fmt.Errorf("a chunk of kind %d is too short", kind)
		}
		if err != nil {
			return nil, fmt.Errorf("at byte %d: %w; stop mosquitto with SIGTERM, and copy the "+
				"file again", offset, err)
		}
	}
	return db, nil
}

func (db *MosquittoDB) add(kind uint32, f *fields) error {
	switch kind {
	case chunkConfig: // it begins with the number of the last message, which is not huge
		if last := f.bytes(8); binary.BigEndian.Uint64(last) < binary.LittleEndian.Uint64(last) {
			db.order = binary.BigEndian
		}
		db.Stopped = f.byte() != 0
		return nil
	case chunkMessage:
		return db.addMessage(f)
	case chunkDelivery:
		return db.addDelivery(f)
	case chunkRetained:
		if m := db.message(db.order.Uint64(f.bytes(8))); m != nil {
			db.retained = append(db.retained, m)
		}
		return nil
	case chunkSubscription:
		return db.addSubscription(f)
	case chunkClient:
		return db.addClient(f)
	}
	return fmt.Errorf("there is a chunk of the unknown kind %d", kind)
}

// maxSkipped limits MosquittoDB.Skipped.
const maxSkipped = 20

func (db *MosquittoDB) skip(format string, args ...any) {
	db.SkippedCount++
	if len(db.Skipped) < maxSkipped {
		db.Skipped = append(db.Skipped, fmt.Sprintf(format, args...))
	}
}

// message returns the message that a chunk refers to, or nil.
func (db *MosquittoDB) message(number uint64) *core.Message {
	m, ok := db.messages[number]
	if !ok {
		db.skip("the message number %d, which is missing in the file", number)
	}
	return m
}

var errValue = errors.New("a field has an impossible value")

// maxTime is the last second that fits into Unix nanoseconds.
const maxTime = math.MaxInt64 / int64(time.Second)

func (db *MosquittoDB) addMessage(f *fields) error {
	number := db.order.Uint64(f.bytes(8))
	expires := int64(db.order.Uint64(f.bytes(8)))
	size := f.uint32()
	_ = f.uint16()
	publisher := f.uint16()
	user := f.uint16()
	topic := f.uint16()
	f.uint16() // the port of the listener
	m := &core.Message{
		ID: core.ID{Origin: origin, Number: number}, QoS: packets.QoS(f.byte()),
		Retain: f.byte() != 0, Expires: min(expires, maxTime) * int64(time.Second),
	}
	m.Publisher = f.text(publisher)
	_ = f.text(user)
	m.TopicName = f.text(topic)
	m.Payload = f.bytes(size)
	if _, twice := db.messages[number]; twice || m.QoS > 2 || expires < 0 {
		return errValue
	}
	db.messages[number] = nil
	p, err := readProperties(f.rest)
	err = errors.Join(err, topics.ValidateName(m.TopicName))
	if err != nil || !isText(m.TopicName) {
		db.skip("a message for the topic %.100q, which MQTT does not allow (%v)", m.TopicName, err)
		return nil
	}
	if forwarded := (packets.Properties{
		PayloadFormatIndicator: p.PayloadFormatIndicator, ContentType: p.ContentType,
		ResponseTopic: p.ResponseTopic, CorrelationData: p.CorrelationData,
		UserProperties: p.UserProperties,
	}); !forwarded.IsEmpty() {
		m.Properties = &forwarded
	}
	db.messages[number] = m
	return nil
}

// readProperties decodes properties, which mosquitto stores as they are in a PUBLISH.
func readProperties(encoded []byte) (*packets.Properties, error) {
	var p packets.Publish
	if len(encoded) == 0 {
		return &p.Properties, nil
	}
	body := append([]byte("\x00\x01t"), encoded...)
	err := p.Decode(packets.FixedHeader{Type: packets.TypePublish, Remaining: len(body)}, body,
		packets.V5)
	return &p.Properties, err
}

func isText(s string) bool { return utf8.ValidString(s) && !strings.Contains(s, "\x00") }

func (db *MosquittoDB) addClient(f *fields) error {
	c := &client{expires: int64(db.order.Uint64(f.bytes(8)))}
	c.Expiry = f.uint32()
	_, id, _, user := f.uint16(), f.uint16(), f.uint16(), f.uint16()
	if len(f.rest) != int(id+user) { // the struct has no padding on 32-bit x86
		f.bytes(4)
	}
	c.ClientID, c.user = f.text(id), f.text(user)
	if !isText(c.user) {
		c.user = ""
	}
	if db.byID[c.ClientID] != nil || c.expires < 0 {
		return errValue
	}
	db.byID[c.ClientID] = c
	if c.ClientID == "" || !isText(c.ClientID) || naming.IsReserved(c.ClientID) {
		db.skip("the session %.100q, whose ClientID Shoal does not allow", c.ClientID)
	} else {
		db.clients = append(db.clients, c)
	}
	return nil
}

func (db *MosquittoDB) addDelivery(f *fields) error {
	number := db.order.Uint64(f.bytes(8))
	packetID := uint16(f.uint16())
	id := f.uint16()
	qos := packets.QoS(f.byte())
	state := f.byte()
	flags := f.byte()
	outgoing := f.byte() != 0
	clientID := f.text(id)
	p, err := readProperties(f.rest)
	c := db.byID[clientID]
	m := db.message(number)
	switch {
	case err != nil || qos > 2 || state > stateQueued || qos > 0 && packetID == 0:
		return errValue
	case c == nil:
		db.skip("a message for %.100q, which has no session", clientID)
	case m == nil:
	case outgoing:
		e := core.Entry{Msg: m, QoS: qos, Retain: flags>>4 != 0, SubIDs: p.SubscriptionIdentifiers}
		e.State = stateOf(qos, state, flags&1 != 0)
		if e.State != core.Queued {
			e.PacketID = packetID
		}
		c.Entries = append(c.Entries, e)
	case qos == 2:
		c.Received = append(c.Received, packetID)
		c.unreleased = append(c.unreleased, m)
	}
	return nil
}

// stateOf converts the state of a message to a client. dup is set if it has ever been sent.
func stateOf(qos packets.QoS, state byte, dup bool) core.State {
	switch {
	case qos == 0:
		return core.Queued
	case qos == 2 && (state == stateWaitForPubcomp || state == stateResendPubrel):
		return core.Released
	case dup || state == stateWaitForPuback || state == stateWaitForPubrec:
		return core.Sent
	}
	return core.Queued
}

func (db *MosquittoDB) addSubscription(f *fields) error {
	identifier := f.uint32()
	id := f.uint16()
	filter := f.uint16()
	qos := packets.QoS(f.byte())
	options := f.byte()
	f.bytes(2) // padding
	clientID := f.text(id)
	s := fsm.CopiedSubscription{Subscription: packets.Subscription{
		TopicFilter: f.text(filter), QoS: qos, NoLocal: options&4 != 0,
		RetainAsPublished: options&8 != 0,
	}}
	if identifier != 0 {
		s.IDs = []uint32{identifier}
	}
	switch c := db.byID[clientID]; {
	case qos > 2 || identifier >= 1<<28:
		return errValue
	case c == nil:
		db.skip("a subscription of %.100q, which has no session", clientID)
	case topics.ValidateFilter(s.TopicFilter) != nil || !isText(s.TopicFilter):
		db.skip("the filter %.100q of %.100q, which MQTT does not allow", s.TopicFilter, clientID)
	default:
		c.Subscriptions = append(c.Subscriptions, s)
	}
	return nil
}
