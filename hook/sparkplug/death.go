package sparkplug

import (
	"context"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/shoalmq/shoal"
)

// timestampField is the number of the field timestamp in the protobuf message Payload.
const timestampField = 1

// deaths implements Config.StampDeaths.
type deaths struct{ h *Hook }

// InterceptWill implements shoal.WillInterceptor.
func (d deaths) InterceptWill(_ context.Context, e *shoal.PublishEvent) error {
	if _, isDeath := d.h.split(e.Message.TopicName, nodeDeaths); isDeath {
		e.Message.Payload = withTimestamp(e.Message.Payload, time.Now())
	}
	return nil
}

// withTimestamp returns a copy of a payload with another timestamp. It returns the payload itself
// if that is empty or no protobuf message.
func withTimestamp(payload []byte, at time.Time) []byte {
	if len(payload) == 0 {
		return payload
	}
	stamped := protowire.AppendTag(nil, timestampField, protowire.VarintType)
	stamped = protowire.AppendVarint(stamped, uint64(at.UnixMilli())) //nolint:gosec // after 1970
	for rest := payload; len(rest) > 0; {
		number, _, size := protowire.ConsumeField(rest)
		if size < 0 {
			return payload
		}
		if number != timestampField {
			stamped = append(stamped, rest[:size]...)
		}
		rest = rest[size:]
	}
	return stamped
}
