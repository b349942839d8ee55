package streams

import (
	"strconv"
	"sync/atomic"
	"time"

	"github.com/shoalmq/shoal/internal/broker/stream"
	"github.com/shoalmq/shoal/packets"
)

// The User Properties that a client of MQTT 5 gets with each message.
const (
	positionProperty = "stream-position"
	timeProperty     = "stream-time"
	timeLayout       = "2006-01-02T15:04:05.000Z"
	// microsProperty is the time as stream-offset takes it. The clients of EMQX resume by it.
	microsProperty = "ts"
)

// stamps has the properties of recent messages by their positions. All clients that follow a stream
// get the same ones, and making them costs more than sending the message.
type stamps [stream.PageLen]atomic.Pointer[stamp]

// A stamp never changes.
type stamp struct {
	source     stampSource
	properties packets.Properties
}

// stampSource is all that a stamp depends on.
type stampSource struct {
	position uint64
	arrived  int64
	given    *packets.Properties
}

// largestStamped is the cost of the largest message whose own properties stay in stamps.
const largestStamped = 4 << 10

// of returns the properties with which a client gets a message. They must not be changed.
func (ss *stamps) of(m stream.Message) *packets.Properties {
	source := stampSource{m.Position, m.ArrivedAt(), m.Properties}
	slot := &ss[m.Position%uint64(len(ss))]
	s := slot.Load()
	if s == nil || s.source != source {
		s = newStamp(source)
		if m.Properties == nil || m.Cost() <= largestStamped {
			slot.Store(s)
		}
	}
	return &s.properties
}

func newStamp(source stampSource) *stamp {
	s := &stamp{source: source}
	if source.given != nil {
		s.properties = *source.given
	}
	given := s.properties.UserProperties
	user := make([]packets.UserProperty, 0, len(given)+3)
	for _, u := range given {
		if u.Key != positionProperty && u.Key != timeProperty { // a publisher must not forge them
			user = append(user, u)
		}
	}
	arrived := time.Unix(0, source.arrived).UTC()
	micros := strconv.FormatInt(arrived.UnixMicro(), 10)
	user = append(user,
		packets.UserProperty{Key: positionProperty, Value: strconv.FormatUint(source.position, 10)},
		packets.UserProperty{Key: timeProperty, Value: arrived.Format(timeLayout)},
		packets.UserProperty{Key: microsProperty, Value: micros})
	s.properties.UserProperties = user
	return s
}
