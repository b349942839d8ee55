package session

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"github.com/shoalmq/shoal/internal/state/naming"
	"github.com/shoalmq/shoal/packets"
)

// A publisher can name its message with a key, and state when the message was created. Both are
// User Properties, which the broker stores and forwards like any other. An ID is derived from them
// only when a message is given to the application or a bridge, so routing does not pay for that.

// The names of these User Properties. If a name occurs several times, the last one counts.
const (
	KeyProperty  = "shoal-key"
	TimeProperty = "shoal-time"
)

// untimedKey starts a key whose message may be repeated with another stated time. The time is then
// no part of the ID.
const untimedKey = "~"

// A stated time must be between the years 1973 and 5138. A number outside that range is in another
// unit than milliseconds, or comes from a clock that was never set.
const (
	minStatedMilli = 1e11
	maxStatedMilli = 1e14
)

// lastValue returns the value of the last User Property with a name, or "".
func lastValue(list []packets.UserProperty, name string) string {
	for _, u := range slices.Backward(list) {
		if u.Key == name {
			return u.Value
		}
	}
	return ""
}

// Key returns the key in User Properties, or "".
func Key(list []packets.UserProperty) string { return lastValue(list, KeyProperty) }

// HasKey reports whether User Properties name their message.
func HasKey(list []packets.UserProperty) bool { return Key(list) != "" }

// counterLimit is the lowest number that is not taken for a counter. Unix times and random numbers
// are above it.
const counterLimit = 1e9

// HasBareCounter reports whether the key in User Properties is a small number without a valid
// stated time. Such a key does not count if it comes from a client, because many devices count from
// 1 after each boot, and their new messages would be taken for duplicates.
func HasBareCounter(list []packets.UserProperty) bool {
	key := Key(list)
	if key == "" || strings.Trim(key, "+-0123456789") != "" { // ParseInt would allocate an error
		return false
	}
	n, err := strconv.ParseInt(key, 10, 64)
	if err != nil || n >= counterLimit || n <= -counterLimit {
		return false
	}
	_, isStated := StatedTime(list)
	return !isStated
}

// StatedTime returns the time of creation in User Properties, which is either a number of Unix
// milliseconds or a time as in RFC 3339. ok is false if there is no valid one.
func StatedTime(list []packets.UserProperty) (at time.Time, ok bool) {
	return parseTime(lastValue(list, TimeProperty))
}

func parseTime(text string) (at time.Time, ok bool) {
	if text == "" {
		return time.Time{}, false
	}
	milli, err := strconv.ParseInt(text, 10, 64)
	at = time.UnixMilli(milli)
	if err != nil {
		at, err = time.Parse(time.RFC3339, text)
	}
	if err != nil || at.UnixMilli() < minStatedMilli || at.UnixMilli() >= maxStatedMilli {
		return time.Time{}, false
	}
	return at, true
}

// Keyed has the parts of a message from which its ID is derived. The topic includes the tenant.
type Keyed struct {
	Publisher, User, TopicName string
	Payload                    []byte
	UserProperties             []packets.UserProperty
}

// ID returns the ID of a message that has a key, unless that is a client's bare counter. It is a
// hash of all that could tell two messages apart, because counters restart and devices share
// logins. So nobody can give a message the ID of somebody else's.
//
// If the message states its time, the ID starts with that second, and has 96 bits of the hash. An
// index of such IDs then grows at its end, and is not written at random places.
func (k *Keyed) ID() (id ID, hasKey bool) {
	key := Key(k.UserProperties)
	isFromClient := k.Publisher != "" && !strings.HasPrefix(k.Publisher, naming.BridgePrefix)
	if key == "" || isFromClient && HasBareCounter(k.UserProperties) {
		return ID{}, false
	}
	var stated string
	if !strings.HasPrefix(key, untimedKey) {
		stated = lastValue(k.UserProperties, TimeProperty)
	}
	var buf [256]byte
	head := buf[:0]
	for _, text := range [...]string{k.Publisher, k.User, key, k.TopicName, stated} {
		head = append(binary.AppendUvarint(head, uint64(len(text))), text...)
	}
	h := sha256.New()
	_, _ = h.Write(head) // a hash cannot fail
	_, _ = h.Write(k.Payload)
	sum := h.Sum(buf[:0])
	if at, isValid := parseTime(stated); isValid {
		binary.BigEndian.PutUint32(sum, uint32(at.Unix()))
	}
	return ID{Origin: binary.BigEndian.Uint64(sum), Number: binary.BigEndian.Uint64(sum[8:])}, true
}

// KeyFor returns the key with which a message that has this ID and these User Properties is
// published again, by another publisher. The message's own key would not do, because it is unique
// only for its own publisher.
//
// The key leaves out the first byte of the ID, which makes it 20 characters long instead of 22.
func KeyFor(id [16]byte, list []packets.UserProperty) string {
	key := base64.RawURLEncoding.EncodeToString(id[1:])
	own := Key(list)
	if _, isStated := StatedTime(list); own != "" && !isStated || strings.HasPrefix(own, untimedKey) {
		return untimedKey + key // repeats of the message have different times of arrival
	}
	return key
}

// WithKey returns a copy of User Properties that has this key instead of any other, or none for "".
// The copy has spare capacity for what a bridge adds.
func WithKey(list []packets.UserProperty, key string) []packets.UserProperty {
	own := append(make([]packets.UserProperty, 0, len(list)+3), list...)
	own = slices.DeleteFunc(own, func(u packets.UserProperty) bool { return u.Key == KeyProperty })
	if key == "" {
		return own
	}
	return append(own, packets.UserProperty{Key: KeyProperty, Value: key})
}

// An application often builds a new message with the properties of one that it has received. The
// key among them names the received message, and would give equal new messages one ID. To tell such
// a key from one that the application has chosen, the broker hands it out under receivedName. That
// string is equal to KeyProperty, but has an address of its own, which it keeps wherever the
// application copies the property. Nothing that is stored or sent depends on it.
var receivedName = strings.Clone(KeyProperty)

// MarkReceived returns User Properties for the application, in which IsReceived recognises the key.
// It does not change list.
func MarkReceived(list []packets.UserProperty) []packets.UserProperty {
	if !HasKey(list) {
		return list
	}
	list = slices.Clip(slices.Clone(list))
	for i := range list {
		if list[i].Key == KeyProperty {
			list[i].Key = receivedName
		}
	}
	return list
}

// IsReceived reports whether the key in User Properties comes from a result of MarkReceived.
func IsReceived(list []packets.UserProperty) bool {
	for _, u := range slices.Backward(list) {
		if u.Key == KeyProperty {
			return unsafe.StringData(u.Key) == unsafe.StringData(receivedName) && u.Value != ""
		}
	}
	return false
}

// AppendTime states the time of creation in User Properties, unless they have a valid one.
func AppendTime(list []packets.UserProperty, at time.Time) []packets.UserProperty {
	if _, isStated := StatedTime(list); isStated {
		return list
	}
	return append(list,
		packets.UserProperty{Key: TimeProperty, Value: strconv.FormatInt(at.UnixMilli(), 10)})
}
