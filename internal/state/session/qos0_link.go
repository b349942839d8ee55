package session

import (
	"math"
	"time"
)

// moment is how long the contents of the outbox should take, and leastShare their least size.
const moment, leastShare = 100 * time.Millisecond, 4 << 10

// QoS0Link knows how much a connection carries in a moment, once a write has had to wait.
type QoS0Link struct{ share int32 }

// IsFilledBy reports whether so many bytes take a moment or longer.
func (l QoS0Link) IsFilledBy(bytes int) bool { return l.share > 0 && bytes >= int(l.share) }

// Waits records that a write has to wait for the client.
func (l *QoS0Link) Waits() { l.share = max(l.share, leastShare) }

// Wrote records the end of such a write. The estimate grows slowly, since a write also ends at once
// if the kernel happens to have space.
func (l *QoS0Link) Wrote(bytes int, took time.Duration) {
	carried := int64(bytes) * int64(moment) / int64(max(took, time.Microsecond))
	share := int64(l.share)
	if took > moment {
		share = min(share, carried)
	} else if carried > 2*share && int64(bytes) >= share {
		share *= 2
	}
	l.share = int32(min(max(share, leastShare), math.MaxInt32/2))
}
