package retain

import (
	"bytes"
	"hash/maphash"
	"time"

	core "github.com/shoalmq/shoal/internal/state/session"
	"github.com/shoalmq/shoal/packets"
)

// A deletion must win against an older value that crosses a bridge late, as a newer value does. So
// the Store remembers recent deletions. It does so in memory only, and by the hashes of the topics.
const (
	deletionLifetime = 7 * 24 * time.Hour
	maxDeletions     = 1 << 16
)

// deletions has the last deletion of each topic, in two generations. When the recent one has
// maxDeletions, the older one is forgotten.
type deletions struct {
	recent, older map[uint64]version
}

// version says who has written the value of a topic, and when it first arrived at a broker.
type version struct {
	milli     int64
	publisher uint64
}

var nameSeed = maphash.MakeSeed()

func hashOf(name string) uint64 { return maphash.String(nameSeed, name) }

func versionOf(m *core.Message) version {
	milli, _ := core.FirstArrival(m.Properties, m.ArrivedAt())
	return version{milli, hashOf(m.Publisher)}
}

func (d *deletions) add(m *core.Message) {
	if d.recent == nil || len(d.recent) >= maxDeletions {
		d.older, d.recent = d.recent, make(map[uint64]version)
	}
	d.recent[hashOf(m.TopicName)] = versionOf(m)
}

func (d *deletions) find(topic string, now int64) (v version, ok bool) {
	key := hashOf(topic)
	if v, ok = d.recent[key]; !ok {
		v, ok = d.older[key]
	}
	return v, ok && time.Unix(0, now).Sub(time.UnixMilli(v.milli)) < deletionLifetime
}

// HasNewer reports whether p states its first arrival, and its topic has a newer value or a newer
// deletion; see core.StateArrival. Values from the same publisher are not compared, because a
// bridge keeps their order, and the clock at its other end may have been set back.
func (s *Store) HasNewer(p *packets.Publish, publisher string, now int64) bool {
	milli, isStated := core.FirstArrival(&p.Properties, now)
	if !isStated {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var payload []byte
	present, isKnown := s.deleted.find(p.TopicName, now)
	if m, ok := s.Get(p.TopicName); ok {
		present, isKnown = versionOf(m), true
		payload = m.Payload
	}
	switch {
	case !isKnown || present.publisher == hashOf(publisher):
		return false
	case present.milli == milli: // both brokers must choose the same value
		return bytes.Compare(payload, p.Payload) > 0
	}
	return present.milli > milli
}
